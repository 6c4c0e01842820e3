package console

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/test/harness"
)

// TestKubernetes opens every page on the data of a real control plane.
func TestKubernetes(t *testing.T) {
	dir := t.TempDir()
	key, limits := filepath.Join(dir, "key"), filepath.Join(dir, "limits.yaml")
	check(t, os.WriteFile(key, must(harness.Command(t, "etcdutl", "encryption", "keygen").Output())(t), 0o600))
	check(t, os.WriteFile(limits, []byte("limits: [{name: batch-jobs, match: {prefix: /jobs/}, requests: 500/s}]"), 0o600))
	m := startCluster(
		t,
		plan{
			kubernetes: true,
			settings: settings{
				"backup-url":       "file://" + filepath.ToSlash(t.TempDir()),
				"backup-plaintext": true,
				"encryption-key":   "file:" + key,
				"limits-file":      limits,
			},
		},
	)[0]
	b := openTab(t, m.console)
	b.shows("north-1", "Leader", "Requests per second", "Read-only")

	b.until(
		`[...'gk'].map(key => document.body.dispatchEvent(new KeyboardEvent('keydown', { key, bubbles: true })))`,
	) // without a pause
	b.shows("configmaps 5,447", "secrets 199", "apiservices")
	b.click("services")
	b.shows("default 1") // the only group opens on its own
	b.click("kubernetes")
	b.shows("kind: Service", "decoded from v1 Service", "managedFields: 1 entry hidden")
	b.look("keys")
	b.click("show")
	b.shows("manager: kube-apiserver")
	b.click("Hex")
	b.shows("6b 38 73 00")
	b.lacks("Delete")

	secret := must(m.Get(t.Context(), "/registry/secrets/", clientv3.WithPrefix(), clientv3.WithLimit(1)))(t).Kvs[0]
	b.visit("keys?key="+string(secret.Key), "encrypted by Kubernetes with aescbc")
	m.put(
		"/registry/secrets/web/login",
		`{"apiVersion":"v1","kind":"Secret","metadata":{"name":"login"},"data":{"password":"c2VjcmV0"}}`,
	)
	b.visit("keys?key=/registry/secrets/web/login", "kind: Secret", "(hidden, ")
	b.click("show")
	b.shows("password: c2VjcmV0")

	b.visit("watch?prefix=/registry/example.com/", "Nothing has changed yet")
	rollOut(m)
	b.shows("5 events", "new "+shop, "changed "+shop)
	b.look("watch")
	b.press(" ")
	b.shows("Paused")
	m.put(shop+"-2", "{}")
	b.shows("1 newer event")
	b.lacks(shop + "-2")

	b.click(shop)
	b.shows("checkout changed 4 times", "replicas 3 → 5", "1 line differs")
	b.look("history")
	b.press("[")
	b.shows("+ readyReplicas: 4")
	m.ctl("del " + shop)
	b.shows("checkout was deleted", "You can undo this deletion", "etcdctl undo "+shop+" --rev")
	b.lacks("Restore")
	b.look("history-deleted")

	b.visit("space", "Break down")
	b.click("configmaps")
	b.shows("5,447 keys start with /registry/configmaps/")
	b.visit("space?by=namespace", "Namespace ")
	b.click("k8scheck-2dfab-load-load")
	b.shows("1,861 keys in the namespace k8scheck-2dfab-load-load", "configmaps")
	b.look("namespace")
	b.visit("keys?search=configmaps", "At least 200 keys contain", "The search stopped early")
	b.click("Continue")
	b.until(`document.querySelectorAll('.found').length === 400`)

	m.put("locks/scheduler", "m1", clientv3.WithLease(must(m.Grant(t.Context(), 3600))(t).ID))
	m.ctl("backup now --wait")
	for page, texts := range map[string][]string{
		"cluster": {"The cluster is healthy", "Failed requests", "Database in use"},
		"alarms":  {"No alarms", "1 of 1 serving", "restore point"},
		"space":   {"configmaps 5,447", "Load by client and key", "console"},
		"limits":  {"batch-jobs", "500 requests/s"},
		"leases":  {"locks/scheduler"},
		"backups": {"You can restore", "Generation", "etcdutl backup restore file://"},
		"disks":   {"The files have not been checked yet", "Free", "Data key age"},
		"users":   {"Authentication is off"},
	} {
		b.visit(page, texts...)
		b.look(page)
	}
	b.press("?")
	b.shows("Keyboard and theme")
	b.look("help")
}

const shop = "/registry/example.com/shops/web/checkout"

// rollOut writes five versions of a custom resource.
func rollOut(m *member) {
	for _, v := range [][3]int{{0, 3, 3}, {1, 3, 3}, {1, 5, 3}, {1, 5, 4}, {1, 5, 5}} {
		m.put(
			shop,
			fmt.Sprintf(
				`{"apiVersion":"example.com/v1","kind":"Shop","metadata":{"name":"checkout","namespace":"web","labels":{"tier":"backend"}},
			"spec":{"image":"images.example.com/shop/checkout:2.14.%d","ports":[{"name":"http","port":8080}],"replicas":%d},"status":{"readyReplicas":%d}}`,
				v[0],
				v[1],
				v[2],
			),
		)
	}
}

func TestHostileText(t *testing.T) {
	const markup = `<img src=x onerror=alert(1)>"'<script>alert(1)`
	const hostile, shown = markup + "\u202e\x1b\xff\n", markup + `\xe2\x80\xae\x1b\xff`
	m := startCluster(t, plan{settings: settings{"console-write": true, "warning-unary-request-duration": 1}})[0]
	b := openTab(t, m.console)
	harmless := func(page string) {
		t.Helper()
		b.until(`!document.querySelector('body img, body script') && !/[\u202e\x1b]/.test(document.body.innerText)`)
		b.look("hostile-" + page)
	}
	b.visit("keys", "No keys yet")
	b.look("empty-keys")
	b.visit("watch", "Watching all keys")
	lease := clientv3.WithLease(must(m.Grant(t.Context(), 3600))(t).ID)
	m.put(hostile, strings.Repeat(hostile, 1<<20/len(hostile)), lease)
	m.put(hostile, hostile+strings.Repeat("x", 1<<20), lease)
	m.put(hostile+"/"+hostile, strings.Repeat("[", 9000)+strings.Repeat("]", 9000), lease)
	m.put("long"+strings.Repeat("W", 1<<20), "value of the long key", lease)
	name := strings.ToValidUTF8(hostile, "")
	must(m.UserAdd(t.Context(), name, "pw"))(t)
	must(m.RoleAdd(t.Context(), name))(t)
	must(m.RoleGrantPermission(t.Context(), name, hostile, "", clientv3.PermissionType(clientv3.PermRead)))(t)
	b.shows(shown, "longWWW")
	harmless("watch")
	key := url.QueryEscape(shown + `\x0a`)
	for address, text := range map[string]string{
		"history?key=" + key: "lines differ",
		"space":              "longWWW",
		"leases":             shown,
		"users":              shown,
	} {
		b.visit(address, "<img src=x", text)
		harmless(strings.Split(address, "?")[0])
	}
	b.visit("keys?format=text&key="+key, shown, "more characters")
	harmless("keys")
	b.click("Delete")
	b.shows(`etcdctl del $'<img src=x onerror=alert(1)>"\'<script>alert(1)\xe2\x80\xae\x1b\xff\x0a'`)
	harmless("delete")
	b.click("Keep it")
	b.click("longWWW")
	b.shows("value of the long key")
	harmless("long-key")
}

// TestRestore finds a deleted key by a part of its name, and restores it.
func TestRestore(t *testing.T) {
	m := startCluster(t, plan{})[0]
	const key, value = "shop/web/checkout", "\x00binary\xff"
	kept, revoked := must(m.Grant(t.Context(), 3600))(t).ID, must(m.Grant(t.Context(), 3600))(t).ID
	m.put("shop/web/checkout-db", "v")
	m.put(key, value, clientv3.WithLease(revoked))
	must(m.Revoke(t.Context(), revoked))(t)
	b := openTab(t, m.ctlConsole("--write"))
	b.visit("keys?search=heckou", "2 keys contain “heckou”, including 1 deleted key")
	b.until(`[...document.querySelectorAll('.found > bdi')].every(name => name.offsetWidth > 0)`)
	b.look("search")
	b.click("checkout")
	b.shows("This key was deleted", "etcdctl undo "+key+" --rev 3")
	b.look("deleted-key")
	b.click("Restore")
	b.shows("Its lease has expired")
	b.look("restore")
	b.click("Restore")
	b.shows("Restored at revision 5")
	expect := func(value string, lease clientv3.LeaseID) {
		t.Helper()
		kvs := must(m.Get(t.Context(), key))(t).Kvs
		if len(kvs) != 1 || string(kvs[0].Value) != value || kvs[0].Lease != int64(lease) {
			t.Errorf("the key is %v, want the value %q with lease %d", kvs, value, lease)
		}
	}
	expect(value, 0)

	v := newVisitor(t, m.ctlConsole("--write"))
	m.put(key, "newer", clientv3.WithLease(kept))
	v.expect("restore", `{"key":"`+key+`","revision":4,"without_lease":true}`, 409)
	expect("newer", kept)
	m.ctl("del " + key)
	v.expect("restore", `{"key":"`+key+`","revision":7}`, 200)
	expect("newer", kept)
}

func TestChanges(t *testing.T) {
	m := startCluster(t, plan{settings: settings{"quota-backend-bytes": 4 << 20}})[0]
	for i := range 14 {
		m.put(fmt.Sprint("shop/item-", i), "size: 3\ncolor: blue\n")
	}
	b := openTab(t, m.ctlConsole("--write"), "status of 409")
	b.visit("keys?key=shop/item-0", "color: blue")
	b.click("Edit")
	b.until(`document.querySelector('textarea')?.value`)
	b.fill("textarea", "size: 3\ncolor: red\n")
	b.shows("+ color: red", "etcdctl put shop/item-0")
	b.look("edit")
	b.click("Save")
	b.shows("Written at revision 16")
	b.click("Close")
	b.lacks("<dialog")
	b.shows("color: red")

	b.visit("keys?search=shop/", "14 keys contain")
	b.click("14 keys start with it")
	b.shows("14 keys start with shop/", "Choose a key")
	b.click("Delete")
	b.shows("Delete 14 keys?", "etcdctl del shop/ --prefix", "and 9 more")
	b.until(`document.querySelector('.danger').disabled && document.activeElement.matches('dialog input')`)
	b.fill("dialog input", "14")
	b.look("delete")
	m.put("shop/new", "not in the preview")
	b.click("Delete 14 keys")
	b.shows("Nothing was changed")
	b.click("Keep them")
	b.lacks("<dialog")
	b.click("Delete")
	b.fill("dialog input", "15")
	b.click("Delete 15 keys")
	const undo = "undo shop/ --prefix --rev 17"
	b.shows("15 keys deleted", undo)
	if out := m.ctl(undo+" --yes", "get shop/item-0"); !strings.Contains(out, "color: red") {
		t.Errorf("get after the undo printed %q, want \"color: red\"", out)
	}

	eventually(t, func(ctx context.Context) error {
		if _, err := m.Put(ctx, "logs/all", strings.Repeat("x", 300_000)); !errors.Is(err, rpctypes.ErrNoSpace) {
			return fmt.Errorf("not full: %v", err)
		}
		return nil
	})
	b.visit("alarms", "The database has reached its quota.", "Writes resume by themselves", "logs/", "% is history")
	b.lacks("defrag")
	b.look("nospace")
	b.click("Run")
	b.click("Compact")
	b.shows("The old versions have been removed")
	b.click("Close")
	b.lacks("No writes")

	// An alarm that an operator has raised does not clear by itself.
	raise := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE}
	must(pb.NewMaintenanceClient(m.ActiveConnection()).Alarm(t.Context(), raise))(t)
	b.until(
		`!document.querySelector('dialog') && [...document.querySelectorAll('.command')].some(c => c.innerText.includes('disarm') && !c.querySelector('button').click())`,
	)
	b.click("Disarm")
	b.shows("The alarms have been disarmed")
	b.lacks("No writes")
}

// TestMembersFail stops the members one at a time, and checks that both console hosts keep working.
func TestMembersFail(t *testing.T) {
	ms := startCluster(t, plan{members: 3, settings: settings{"console-write": true}})
	eventually(t, func(ctx context.Context) error { _, err := ms[0].Put(ctx, "greeting", "hello"); return err })
	for _, m := range []*member{ms[2], ms[0]} { // at least one move is made by another member than the console's
		eventually(t, func(ctx context.Context) error {
			s, err := m.Status(ctx, m.url)
			if err != nil || s.Leader == s.Header.MemberId {
				return err
			}
			return fmt.Errorf(
				"not the leader: %v",
				newVisitor(t, ms[0].console).post("move-leader", fmt.Sprintf(`{"to":"%x"}`, s.Header.MemberId)),
			)
		})
	}
	remote := newVisitor(t, ms[2].ctlConsole())
	b := openTab(t, ms[0].console, "net::ERR_")
	b.until(`document.querySelectorAll('td .status.ok').length === 3`)
	b.look("three-members")
	b.click("m3")
	b.shows("m3 is a follower, and is healthy", "Free disk space", "Connected", "Disk sync latency")
	b.look("member")

	ms[2].kill()
	b.shows("m3 has been down for", "Start m3 on", "m3 has not reported")
	b.lacks("Free disk space")
	b.look("member-without-report")
	b.visit("cluster", "The cluster is serving", "If one more member fails, writes will stop", "Down")
	b.until(`!document.querySelector('header .command') && !/\d [kM]?B/.test(document.querySelector('tr.stale').innerText)`)
	b.look("member-down")
	remote.await("overview", `{}`, "m3 down")

	ms[1].kill()
	b.visit("alarms", "m2 and m3 are down, so there is no majority", "Start m2 and m3")
	b.until(`document.querySelector('.last-resort')?.innerText.includes('etcdutl recover')`)
	b.look("no-leader")
	b.visit("keys?key=greeting", "hello")
	b.visit("space", "greeting")
	remote.await("overview", `{}`, "No majority")
	remote.await("key", `{"key":"greeting"}`, "hello")

	b.visit("cluster", "Requests per second")
	ms[0].kill()
	b.shows("Not updated since", "The console is not responding")
	b.look("stale")
	b.visit("keys", "The figures on this page are at least")
}

func TestSignIn(t *testing.T) {
	m := startCluster(t, plan{})[0]
	m.put("shop/color", "blue")
	m.put("vault/key", "x")
	m.enableAuth()
	b := openTab(t, m.console, "status of 40[13]")
	b.fill("[name=user]", "ann")
	b.click("Sign in")
	b.shows("Incorrect user name or password")
	b.look("sign-in")
	b.fill("[name=password]", "pw")
	b.click("Sign in")
	b.shows("Signed in as ann")
	b.until(`document.cookie === ''`)
	for page, text := range map[string]string{
		"keys":  "1 key that ann may read",
		"users": "Read keys that start with shop/",
		"watch": "Watching",
		"space": "ann does not have permission",
	} {
		b.visit(page, text)
		b.lacks("vault")
		b.look("user-" + page)
	}
	m.ctl("--user root:pw user delete ann")
	b.shows("Sign in to the console")
}

func TestEtcd(t *testing.T) {
	program := os.Getenv("KEELSON_ETCD_BIN")
	if program == "" {
		t.Skip("needs etcd: set KEELSON_ETCD_BIN, or run `make test-all SUITE=console`")
	}
	m := startCluster(t, plan{program: program})[0]
	m.put("locks/scheduler", "m1", clientv3.WithLease(must(m.Grant(t.Context(), 3600))(t).ID))
	b := openTab(t, m.ctlConsole())
	b.shows("Healthy", "Requests per second", "Keys 1 ")
	b.shows("Failed requests per second") // a rate, which needs two samples
	b.look("etcd-cluster")
	b.click("m1")
	b.shows("CPU cores in use", "Memory", "Disk sync latency")
	b.look("etcd-member")
	b.visit("watch", "Watching all keys")
	rollOut(m)
	b.shows("5 events")
	m.ctl("compact 4")
	b.visit("history?key="+shop, "replicas 3 → 5", "Oldest version kept", "1 line differs")
	b.visit("keys?key="+shop, "example.com/shops", "kind: Shop")
	b.visit("leases", "locks/scheduler")
	b.visit("users", "Authentication is off")
	b.visit("alarms", "No alarms")
	b.visit("keys?search=sched", "1 key contains", "etcd cannot list deleted keys")
	for page, texts := range map[string][]string{
		"space":   {"is unused", "example.com/shops 1", "locks/ 1", "Cluster page"},
		"limits":  {"--max-request-bytes"},
		"backups": {"etcdctl snapshot save"},
		"disks":   {"File size", "etcdctl endpoint hashkv"},
	} {
		b.visit(page, texts...)
		b.look("etcd-" + page)
	}
}
