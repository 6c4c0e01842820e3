package autopilot

import (
	"fmt"

	"keelson/internal/ops/autopilot/control"
)

func urlOf(i int) string { return fmt.Sprintf("http://%c:2380", 'a'+i) }

func urlsOf(n int) (urls []string) {
	for i := range n {
		urls = append(urls, urlOf(i))
	}
	return urls
}

func silent(url string) response {
	return response{url: url, state: control.Silent, problem: "does not respond"}
}
