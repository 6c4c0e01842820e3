package packaging

import (
	"flag"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"keelson/internal/config"
)

// These types model the parts of Kubernetes objects that the manifests use. Parsing is strict, so an unknown
// key is an error.
type (
	object struct {
		APIVersion, Kind string
		Metadata         struct {
			Name, Namespace     string
			Labels, Annotations map[string]string
		}
		Spec map[string]any
	}
	container struct {
		Name, Image, ImagePullPolicy string
		Command                      []string
		Env, EnvFrom                 []map[string]any
		Ports                        []struct {
			Name, Protocol string
			ContainerPort  int
		}
		StartupProbe, LivenessProbe, ReadinessProbe probe
		Resources, SecurityContext                  map[string]any
		VolumeMounts                                []struct {
			Name, MountPath string
			ReadOnly        bool
		}
	}
	probe struct {
		FailureThreshold, InitialDelaySeconds, PeriodSeconds, TimeoutSeconds int
		HTTPGet                                                              struct {
			Host, Path, Port, Scheme string
		}
	}
)

func objects(t *testing.T, name string) map[string]object {
	t.Helper()
	found := map[string]object{}
	for part := range strings.SplitSeq(read(t, name), "\n---\n") {
		var o object
		if err := yaml.UnmarshalStrict([]byte(part), &o); err != nil {
			t.Fatalf("parsing %s: %v", name, err)
		}
		if o.APIVersion == "" || o.Kind == "" || o.Metadata.Name == "" {
			t.Errorf("%s: an object without kind or name:\n%s", name, part)
		}
		found[o.Kind+"/"+o.Metadata.Name] = o
	}
	return found
}

// into decodes part of an object into the value that the last argument points to. Unknown keys are errors.
func into(t *testing.T, part any, to any) {
	t.Helper()
	text, err := yaml.Marshal(part)
	if err != nil {
		t.Fatal(err)
	}
	if err := yaml.UnmarshalStrict(text, to); err != nil {
		t.Fatalf("parsing YAML: %v\n%s", err, text)
	}
}

// checkContainer parses the container's flags with the server's parser and checks that the probes match the
// flags. The vars map holds the variables that Kubernetes substitutes.
func checkContainer(t *testing.T, c container, vars map[string]string) []string {
	t.Helper()
	if len(c.Command) == 0 || c.Command[0] != "etcd" {
		t.Fatalf("container command = %q, want it to start with etcd", c.Command)
	}
	// This is the image tag that `make release` produces.
	if want := "keelson/etcd:" + config.Version + "-" + config.KeelsonVersion; c.Image != want {
		t.Errorf("the image is %s, want %s", c.Image, want)
	}
	args := slices.Clone(c.Command[1:])
	for i := range args {
		for k, v := range vars {
			args[i] = strings.ReplaceAll(args[i], "$("+k+")", v)
		}
		if strings.Contains(args[i], "$(") {
			t.Errorf("%s: the variable is not defined", args[i])
		}
	}
	cfg := parse(t, args, []string{"KUBERNETES_PORT=tcp://10.96.0.1:443"})
	if len(cfg.Listen.Metrics) != 1 || !strings.HasSuffix(cfg.Listen.Metrics[0].Host, ":2381") {
		t.Errorf("metrics and probes are at %v", cfg.Listen.Metrics)
	}
	names := map[string]int{}
	for _, p := range c.Ports {
		names[p.Name] = p.ContainerPort
	}
	for what, p := range map[string]probe{
		"startup":   c.StartupProbe,
		"liveness":  c.LivenessProbe,
		"readiness": c.ReadinessProbe,
	} {
		want := map[string][]string{"startup": {"/livez", "/readyz"}, "liveness": {"/livez"}, "readiness": {"/readyz"}}[what]
		if !slices.Contains(want, p.HTTPGet.Path) || names[p.HTTPGet.Port] != 2381 || p.PeriodSeconds == 0 ||
			p.TimeoutSeconds == 0 {
			t.Errorf("%s probe = %+v, want one of %q on port 2381, with a period and a timeout", what, p, want)
		}
	}
	data := false
	for _, m := range c.VolumeMounts {
		data = data || strings.HasPrefix(cfg.DataDir+"/", m.MountPath+"/")
	}
	if !data {
		t.Errorf("the data directory %s is on no volume", cfg.DataDir)
	}
	return args
}

func TestStaticPod(t *testing.T) {
	pod := objects(t, "kubernetes/static-pod.yaml")["Pod/etcd"]
	var spec struct {
		HostNetwork       bool
		Priority          int
		PriorityClassName string
		SecurityContext   map[string]any
		Containers        []container
		Volumes           []struct {
			Name     string
			HostPath struct{ Path, Type string }
		}
	}
	into(t, pod.Spec, &spec)
	if !spec.HostNetwork || len(spec.Containers) != 1 || pod.Metadata.Labels["component"] != "etcd" ||
		pod.Metadata.Labels["tier"] != "control-plane" {
		t.Errorf("kubeadm would not find this pod: %+v", pod)
	}
	args := checkContainer(t, spec.Containers[0], nil)
	// The flags match kubeadm's exactly.
	var names []string
	for _, a := range args {
		name, _, _ := strings.Cut(strings.TrimPrefix(a, "--"), "=")
		names = append(names, name)
	}
	slices.Sort(names)
	want := strings.Fields(`advertise-client-urls cert-file client-cert-auth data-dir feature-gates
		initial-advertise-peer-urls initial-cluster key-file listen-client-urls listen-metrics-urls listen-peer-urls name
		peer-cert-file peer-client-cert-auth peer-key-file peer-trusted-ca-file snapshot-count trusted-ca-file
		watch-progress-notify-interval`)
	if !slices.Equal(names, want) {
		t.Errorf("flags = %q, want kubeadm's flags %q", names, want)
	}
}

var update = flag.Bool("update", false, "rewrite kubernetes/statefulset.yaml")

const manifestHeader = `# Three members in the namespace etcd, without Helm.
# This file is generated from the chart by "make generate NAME=manifest".
#
# Before you apply this file for the first time, replace "never" in bootstrap-until with a time about an hour ahead,
# such as the output of "date -u -d '1 hour' +%FT%TZ". Otherwise the pods wait until you run
# "kubectl -n etcd exec etcd-0 -- etcdctl cluster init".
#
#   kubectl create namespace etcd && kubectl apply -f statefulset.yaml
#
# To change the size, edit both replicas and peers; see docs/start/install.md. There is no TLS, authentication or
# backup. For those, or for another namespace, use the chart as described in docs/start/kubernetes.md.
`

// helmLines matches the lines of Helm's output that do not apply to a manifest that Helm does not manage.
var helmLines = regexp.MustCompile(`(?m)^(# Source: .*| *app.kubernetes.io/managed-by: Helm|)\n`)

func TestManifestIsCurrent(t *testing.T) {
	const name = "kubernetes/statefulset.yaml"
	out, err := helm(t, nil, "--values=testdata/manifest.yaml")
	if err != nil {
		t.Fatal(err)
	}
	want := manifestHeader + strings.TrimPrefix(helmLines.ReplaceAllString(out, ""), "---\n")
	if *update {
		if err := os.WriteFile(name, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if read(t, name) != want {
		t.Errorf("%s differs from the chart; run `make generate NAME=manifest`", name)
	}
}

// TestStatefulSet needs no Helm, so it checks the chart's basic settings on every machine.
func TestStatefulSet(t *testing.T) {
	all := parseRelease(t, read(t, "kubernetes/statefulset.yaml"))
	headless := "Service/" + all.text(statefulSet, "spec", "serviceName")
	labels := all.text(statefulSet, "spec", "template", "metadata", "labels")
	for _, c := range []struct{ what, got, want string }{
		{"the pod management policy", all.text(statefulSet, "spec", "podManagementPolicy"), "Parallel"},
		{"the StatefulSet's selector", all.text(statefulSet, "spec", "selector", "matchLabels"), labels},
		{"the client Service's selector", all.text("Service/etcd", "spec", "selector"), labels},
		{"the headless Service's selector", all.text(headless, "spec", "selector"), labels},
		{"publishNotReadyAddresses", all.text(headless, "spec", "publishNotReadyAddresses"), "true"},
		{"the disruption budget", all.text("PodDisruptionBudget/etcd", "spec", "maxUnavailable"), "1"},
		{"the permit", all.text(configMap, "data", "bootstrap-until"), "never"},
	} {
		if c.got != c.want {
			t.Errorf("%s is %q, want %q", c.what, c.got, c.want)
		}
	}
	var c container
	into(t, all.get(statefulSet, "spec", "template", "spec", "containers", 0), &c)
	peers := strings.Split(all.text(configMap, "data", "peers"), ",")
	if replicas := all.text(statefulSet, "spec", "replicas"); len(peers) != 3 || replicas != "3" {
		t.Fatalf("got the peers %q and %s replicas, want three of each", peers, replicas)
	}
	for i, pod := range []string{"etcd-0", "etcd-1", "etcd-2"} { // as Kubernetes names them
		args := checkContainer(t, c, map[string]string{"POD_NAME": pod})
		if !slices.Contains(args, "--initial-advertise-peer-urls="+peers[i]) {
			t.Errorf("%s has the flags %q, want it to advertise %s", pod, args, peers[i])
		}
	}
}
