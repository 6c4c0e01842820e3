// Package console tests the web console with the real programs and a real Chromium.
//
//	KEELSON_CHROMIUM=PATH       the browser; by default it is looked up in PATH
//	KEELSON_REQUIRE_CHROMIUM=1  fail instead of skipping tests when there is no browser
//	KEELSON_ETCD_BIN=PATH       etcd 3.5 to 3.7, required by TestEtcd
//	KEELSON_SCREENSHOTS=DIR     save screenshots of the pages, at three widths and in both themes
//
// A test fails if any page that it opens logs an error, violates the Content Security Policy,
// sends a request to another address, or is wider than its window.
package console
