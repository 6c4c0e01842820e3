// Package console tests the web console with the real programs and a real Chromium.
//
//	KEELSON_CHROMIUM=PATH       the browser; by default it is searched on PATH
//	KEELSON_REQUIRE_CHROMIUM=1  fail without a browser, instead of leaving its tests out
//	KEELSON_ETCD_BIN=PATH       etcd 3.5 to 3.7 for TestEtcd, which needs it
//	KEELSON_SCREENSHOTS=DIR     keep pictures of the pages, at three widths and in both themes
//
// Every page that a test opens fails the test if it logs an error, breaks the Content Security Policy,
// asks another address, or is wider than its window.
package console
