package console

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
)

// tab is a browser with one page.
type tab struct {
	t   testing.TB
	ctx context.Context
}

func findChromium(t testing.TB) string {
	for _, name := range []string{os.Getenv("KEELSON_CHROMIUM"), "chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	const why = "needs a browser: install chromium, or set KEELSON_CHROMIUM to its path"
	if os.Getenv("KEELSON_REQUIRE_CHROMIUM") != "" {
		t.Fatal(why)
	}
	t.Skip(why)
	return ""
}

// openTab opens a link. The browser logs each failed request. Failures that match expected are ignored,
// as is status 503, because on a busy machine a member can miss its one-second deadline and the page retries.
func openTab(t testing.TB, link string, expected ...string) *tab {
	options := append(
		chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(findChromium(t)),
		chromedp.DisableGPU,
		chromedp.WSURLReadTimeout(patience),
		chromedp.Flag(
			"disable-quic",
			true,
		),
		chromedp.Flag("disable-component-update", true),
		chromedp.Flag("no-proxy-server", true),
		chromedp.Flag(
			"host-resolver-rules",
			"MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
		),
		chromedp.Flag("font-render-hinting", "none"),
		chromedp.Flag("no-sandbox", os.Geteuid() == 0),
	)
	ctx, endBrowser := chromedp.NewExecAllocator(context.Background(), options...)
	ctx, endTab := chromedp.NewContext(ctx)
	var listening sync.WaitGroup
	t.Cleanup(func() { endTab(); endBrowser(); listening.Wait() })
	check(t, chromedp.Do(ctx, chromedp.EmulateViewport(1440, 900)))
	origin, _, _ := strings.Cut(link, "/#")
	allowed := regexp.MustCompile(strings.Join(append(expected, "status of 503"), "|"))
	messages, requests := chromedp.Console(ctx), chromedp.Events(ctx, network.RequestWillBeSent)
	listening.Go(func() {
		for m := range messages {
			// The servers exit when the test's context is canceled.
			if (m.Type == chromedp.ConsoleError || m.IsException()) && t.Context().Err() == nil &&
				(m.Source != "network" || !allowed.MatchString(m.Text)) {
				t.Errorf("the page logged %.500s (%.200s:%d)", m, m.URL, m.Line+1)
			}
		}
	})
	listening.Go(func() {
		seen := 0
		for r, err := range requests {
			if err != nil {
				break
			}
			seen++
			if !strings.HasPrefix(r.Request.URL, origin+"/") {
				t.Errorf("the page requested %s, want only URLs under %s", r.Request.URL, origin)
			}
		}
		if seen == 0 {
			t.Error("the requests of the page were not seen")
		}
	})
	b := &tab{t, ctx}
	b.do(chromedp.Navigate(link))
	b.until(`document.querySelector('nav, .sign-in')`)
	return b
}

func (b *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	check(b.t, chromedp.Do(ctx, steps...))
}

// until evaluates an expression repeatedly until it is true. The arguments are substituted into it as JSON.
func (b *tab) until(expression string, args ...any) {
	b.t.Helper()
	for i := range args {
		args[i] = must(json.Marshal(args[i]))(b.t)
	}
	expression = fmt.Sprintf(expression, args...)
	eventually(b.t, func(context.Context) error {
		ctx, cancel := context.WithTimeout(b.ctx, patience)
		defer cancel()
		text, err := chromedp.Run(
			ctx,
			chromedp.Evaluate[string](
				`(async () => (`+expression+`) ? '' : '\n' + document.body.innerText)()`,
				chromedp.EvalAwaitPromise,
			),
		)
		if err != nil || text != "" {
			return fmt.Errorf("not true: %.300s: %v%.2500s", expression, err, text)
		}
		return nil
	})
}

// shows waits until the page shows the given texts. Any run of white space counts as a single space.
func (b *tab) shows(texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		b.until(`document.body.innerText.replace(/\s+/g, ' ').includes(%s)`, text)
	}
}

func (b *tab) lacks(text string) {
	b.t.Helper()
	b.until(`!document.body.innerHTML.includes(%s)`, text)
}

// visit opens an address such as keys?key=a, and waits until the page shows the given texts.
func (b *tab) visit(address string, texts ...string) {
	b.t.Helper()
	page, _, _ := strings.Cut(address, "?")
	b.until(`location.hash = %s`, "#/"+address)
	b.until(`document.querySelector('main').dataset.page === %s`, page)
	b.shows(texts...)
}

// click clicks the first link or button in the dialog or page whose text has the given prefix.
func (b *tab) click(text string) {
	b.t.Helper()
	b.until(
		`[...(document.querySelector('dialog') ?? document.querySelector('main') ?? document).querySelectorAll('a, button:enabled')]
		.some(e => e.innerText.startsWith(%s) && !e.click())`,
		text,
	)
}

// fill replaces the text of a field.
func (b *tab) fill(selector, text string) {
	b.t.Helper()
	b.until(
		`[document.querySelector(%s)].some(e => e?.checkVisibility() && (e.focus(), e.select(), document.execCommand('insertText', false, %s)))`,
		selector,
		text,
	)
}

func (b *tab) press(keys string) { b.do(chromedp.KeyEvent(keys)) }

// look checks the page at three widths, and saves screenshots if requested.
func (b *tab) look(name string) {
	b.t.Helper()
	b.until(
		`!/undefined|NaN|\[object|\bfalse\b/.test([...document.querySelectorAll('header, nav, td, dd, .notice, .heading, .tiles')].map(e => e.innerText))`,
	)
	for _, width := range []int64{390, 900, 1440} {
		b.do(chromedp.EmulateViewport(width, 900))
		b.until(`innerWidth === %s && document.documentElement.scrollWidth <= innerWidth`, width)
		if dir := os.Getenv("KEELSON_SCREENSHOTS"); dir != "" {
			for _, theme := range []string{"dark", "light"} {
				b.screenshot(filepath.Join(dir, fmt.Sprintf("%s-%d-%s.png", name, width, theme)), theme)
			}
		}
	}
}

func (b *tab) screenshot(file, theme string) {
	b.until(
		`document.documentElement.dataset.theme = %s, dispatchEvent(new Event('theme')), await new Promise(requestAnimationFrame)`,
		theme,
	)
	check(b.t, os.MkdirAll(filepath.Dir(file), 0o755))
	check(b.t, os.WriteFile(file, must(chromedp.Run(b.ctx, chromedp.CaptureScreenshot()))(b.t), 0o644))
}
