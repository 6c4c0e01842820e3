package transport

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
)

// pages returns the handler of the pages. It is the same for every engine.
func pages() http.Handler {
	m := http.NewServeMux()
	m.HandleFunc("GET /health", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, `{"health":"true","reason":""}`)
	})
	// The page for h2spec. It reads the whole request first, so that an error in the request comes
	// before the response. Some cases use POST.
	m.HandleFunc("/read", func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		io.WriteString(w, "all of it was read")
	})
	m.HandleFunc("GET /request", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(
			w,
			"%s %s %s host=%s query=%s tls=%v cookie=%s x=%q length=%d remote=%v",
			r.Method,
			r.Proto,
			r.URL.Path,
			r.Host,
			r.URL.RawQuery,
			r.TLS != nil,
			r.Header.Get("Cookie"),
			r.Header.Values("X-Several"),
			r.ContentLength,
			r.RemoteAddr != "",
		)
	})
	m.HandleFunc("POST /echo", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Length", strconv.FormatInt(r.ContentLength, 10))
		io.Copy(w, r.Body)
	})
	m.HandleFunc("GET /large", func(w http.ResponseWriter, _ *http.Request) {
		block := make([]byte, 64<<10)
		for i := range block {
			block[i] = byte(i)
		}
		for range 64 {
			w.Write(block)
		}
	})
	m.HandleFunc("GET /status/{code}", func(w http.ResponseWriter, r *http.Request) {
		code, _ := strconv.Atoi(r.PathValue("code"))
		w.WriteHeader(code)
	})
	m.HandleFunc("POST /converse", converse)
	m.HandleFunc("GET /abort", func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "half")
		http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	})
	return m
}

// converse responds to each part of the request body before it reads the next part, like a watch through the
// JSON gateway. It returns when the request ends.
func converse(w http.ResponseWriter, r *http.Request) {
	control := http.NewResponseController(w)
	control.EnableFullDuplex()
	w.WriteHeader(http.StatusOK)
	control.Flush()
	buffer := make([]byte, 1024)
	for {
		n, err := r.Body.Read(buffer)
		if n > 0 {
			fmt.Fprintf(w, "<%s>", buffer[:n])
			control.Flush()
		}
		if err != nil {
			return
		}
	}
}
