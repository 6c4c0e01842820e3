package grpcserver

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// requestHeaders are the decoded headers of a request. If they are in the headerCache, many calls
// share them and they do not change.
type requestHeaders struct {
	// fields holds all header fields, in the order of the header list.
	fields []hpack.HeaderField
	// openStreams is how many open streams have these headers. It is guarded by conn.mu.
	openStreams int32
	// contextUsed is set if a context refers to the headers, so that they must not be pooled.
	contextUsed bool
	// cached is set if the headers are in the headerCache. The contexts of their calls share
	// cachedMetadata, which is safe because package metadata hands out only copies.
	cached         bool
	cachedMetadata func() metadata.MD

	method, scheme, path, authority string
	contentLength                   int64 // -1 if absent
	// grpc is set if the content type is gRPC's. subtype is the part that follows "application/grpc".
	grpc             bool
	subtype          string
	encoding         string // grpc-encoding
	acceptedEncoding string // grpc-accept-encoding
	timeout          time.Duration
	hasTimeout       bool
	target           *target // nil if there is no such method

	// malformed is the reason to reset the stream with PROTOCOL_ERROR, or empty.
	malformed string
	// tooLarge is set if the header list exceeds the limit. The fields are then incomplete.
	tooLarge bool
	// rejection is the response if the headers alone are grounds to reject the request, and nil otherwise.
	rejection *rejection

	listBytes int // size of the header list (RFC 9113, section 6.5.2)
}

// rejection is the response to a request with invalid headers.
type rejection struct {
	httpStatus int
	status     *status.Status
}

// add adds a decoded field.
func (h *requestHeaders) add(f hpack.HeaderField, limitBytes int) {
	h.listBytes += int(f.Size())
	if h.listBytes > limitBytes {
		h.tooLarge = true
	}
	if h.tooLarge || h.malformed != "" {
		return
	}
	if !httpguts.ValidHeaderFieldValue(f.Value) {
		h.malformed = "invalid value of header " + strconv.Quote(f.Name)
		return
	}
	if strings.HasPrefix(f.Name, ":") {
		h.addPseudo(f)
	} else if !validFieldName(f.Name) {
		h.malformed = "invalid header name " + strconv.Quote(f.Name)
	}
	h.fields = append(h.fields, f)
}

// addPseudo sets the value of a pseudo-header field.
func (h *requestHeaders) addPseudo(f hpack.HeaderField) {
	if n := len(h.fields); n > 0 && !h.fields[n-1].IsPseudo() {
		h.malformed = "a pseudo header follows a regular one"
		return
	}
	var to *string
	switch f.Name {
	case ":method":
		to = &h.method
	case ":path":
		to = &h.path
	case ":scheme":
		to = &h.scheme
	case ":authority":
		to = &h.authority
	default:
		h.malformed = "unknown pseudo header " + strconv.Quote(f.Name)
		return
	}
	for _, earlier := range h.fields {
		if earlier.Name == f.Name {
			h.malformed = "pseudo header twice: " + f.Name
			return
		}
	}
	*to = f.Value
}

// validFieldName reports whether name is a valid field name, which must be lowercase in HTTP/2.
func validFieldName(name string) bool {
	if name == "" {
		return false
	}
	for i := range len(name) {
		if c := name[i]; !httpguts.IsTokenRune(rune(c)) || 'A' <= c && c <= 'Z' {
			return false
		}
	}
	return true
}

// parse interprets the fields of the complete list.
func (h *requestHeaders) parse(methods *methods) {
	if h.tooLarge || h.malformed != "" {
		return
	}
	h.contentLength = -1
	hosts := 0
	var contentType string
	for i := range h.fields {
		f := &h.fields[i]
		switch f.Name {
		case "content-type":
			if sub, ok := subtypeOf(f.Value); ok {
				h.grpc, h.subtype = true, sub
			} else {
				contentType = f.Value
			}
		case "grpc-encoding":
			h.encoding = f.Value
		case "grpc-accept-encoding":
			h.acceptedEncoding = joinList(h.acceptedEncoding, f.Value)
		case "grpc-timeout":
			h.setTimeout(f.Value)
		case "host":
			hosts++
		case "content-length":
			h.setContentLength(f.Value)
		case "te":
			if !strings.EqualFold(f.Value, "trailers") {
				h.malformed = "te other than trailers"
			}
		case "connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade":
			h.malformed = "connection-specific header " + f.Name
		default:
			if len(f.Name) > len(binarySuffix) && !reserved(f.Name) {
				h.checkValue(f)
			}
		}
	}
	h.validate(hosts, contentType)
	h.target = methods.byName[h.path]
}

// validate checks the request as a whole. It makes its checks in the same order as grpc-go.
func (h *requestHeaders) validate(hosts int, contentType string) {
	if h.malformed != "" {
		return
	}
	if h.method == "" || h.path == "" || h.scheme == "" {
		h.malformed = "no :method, :scheme or :path"
		return
	}
	if hosts > 1 {
		authorities := 0
		if h.authority != "" {
			authorities = 1
		}
		h.reject(http.StatusBadRequest, codes.Internal, fmt.Sprintf("num values of :authority: %d, num values of host: %d, "+
			"both must only have 1 value as per HTTP/2 spec", authorities, hosts), true)
		return
	}
	if h.authority == "" && hosts == 1 {
		h.authority = h.first("host")
	}
	switch {
	case !h.grpc:
		h.rejection = &rejection{http.StatusUnsupportedMediaType,
			status.Newf(codes.InvalidArgument, "invalid gRPC request content-type %q", contentType)}
	case h.rejection != nil:
	case h.authority == "":
		h.reject(http.StatusBadRequest, codes.Internal, "no host or :authority header present", true)
	case h.method != http.MethodPost:
		h.reject(http.StatusMethodNotAllowed, codes.Internal,
			fmt.Sprintf("Received a HEADERS frame with :method %q which should be POST", h.method), true)
	}
}

// reject sets the rejection. An existing one is replaced only if override is set.
func (h *requestHeaders) reject(httpStatus int, code codes.Code, text string, override bool) {
	if h.rejection == nil || override {
		h.rejection = &rejection{httpStatus, status.New(code, text)}
	}
}

func (h *requestHeaders) setTimeout(value string) {
	d, err := parseTimeout(value)
	if err != nil {
		h.reject(http.StatusBadRequest, codes.Internal, fmt.Sprintf("malformed grpc-timeout: %v", err), true)
		return
	}
	h.timeout, h.hasTimeout = d, true
}

func (h *requestHeaders) setContentLength(value string) {
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil || n < 0 || h.contentLength >= 0 && h.contentLength != n {
		h.malformed = "bad content-length"
		return
	}
	h.contentLength = n
}

func (h *requestHeaders) checkValue(f *hpack.HeaderField) {
	if !strings.HasSuffix(f.Name, binarySuffix) || validBinary(f.Value) {
		return
	}
	if _, err := decodeValue(f.Name, f.Value); err != nil {
		h.reject(http.StatusBadRequest, codes.Internal,
			fmt.Sprintf("malformed binary metadata %q in header %q: %v", f.Value, f.Name, err), true)
	}
}

// subtypeOf returns what follows gRPC's content type.
func subtypeOf(contentType string) (sub string, ok bool) {
	rest, ok := strings.CutPrefix(contentType, "application/grpc")
	switch {
	case !ok:
		return "", false
	case rest == "":
		return "", true
	case rest[0] == '+' || rest[0] == ';':
		return rest[1:], true
	}
	return "", false
}

func joinList(list, more string) string {
	if list == "" || more == "" {
		return list + more
	}
	return list + "," + more
}

// first returns the first value of a field.
func (h *requestHeaders) first(name string) string {
	v, _ := h.lookup(name)
	return v
}

func (h *requestHeaders) lookup(name string) (string, bool) {
	for i := range h.fields {
		if f := &h.fields[i]; f.Name == name {
			return f.Value, true
		}
	}
	return "", false
}

// metadataValue returns the first value of a metadata key.
func (h *requestHeaders) metadataValue(key string) (string, bool) {
	if key == ":authority" {
		return h.authority, h.authority != ""
	}
	v, ok := h.lookup(key)
	if !ok || hidden(key) {
		return "", false
	}
	v, err := decodeValue(key, v)
	return v, err == nil
}

// hidden reports whether a field is left out of the metadata.
func hidden(name string) bool {
	return name == "host" || name != "user-agent" && name != "content-type" && reserved(name)
}

// metadata returns the metadata of the request.
func (h *requestHeaders) metadata() metadata.MD {
	md := make(metadata.MD, len(h.fields))
	if h.authority != "" {
		md[":authority"] = []string{h.authority}
	}
	for i := range h.fields {
		f := &h.fields[i]
		if hidden(f.Name) {
			continue
		}
		if v, err := decodeValue(f.Name, f.Value); err == nil {
			md[f.Name] = append(md[f.Name], v)
		}
	}
	return md
}

// incoming returns the metadata for a context.
func (h *requestHeaders) incoming() metadata.MD {
	if h.cached {
		return h.cachedMetadata()
	}
	return h.metadata()
}

// reset prepares headers that are not cached for reuse.
func (h *requestHeaders) reset() {
	fields := h.fields
	clear(fields) // releases the strings
	*h = requestHeaders{fields: fields[:0]}
}
