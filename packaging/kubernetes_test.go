package packaging

import (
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

func TestStatefulSet(t *testing.T) {
	all := objects(t, "kubernetes/statefulset.yaml")
	set := all["StatefulSet/etcd"]
	var spec struct {
		ServiceName, PodManagementPolicy string
		Replicas                         int
		UpdateStrategy                   struct{ Type string }
		Selector                         struct{ MatchLabels map[string]string }
		Template                         struct {
			Metadata struct{ Labels, Annotations map[string]string }
			Spec     struct {
				TerminationGracePeriodSeconds int
				SecurityContext, Affinity     map[string]any
				Containers                    []container
			}
		}
		VolumeClaimTemplates []struct {
			Metadata struct{ Name string }
			Spec     map[string]any
		}
	}
	into(t, set.Spec, &spec)
	// No member is ready until two of the three are running, so all pods must start in parallel.
	if spec.Replicas != 3 || spec.PodManagementPolicy != "Parallel" || len(spec.Template.Spec.Containers) != 1 {
		t.Fatalf("spec = %+v, want 3 replicas, the Parallel policy and one container", spec)
	}
	label := spec.Selector.MatchLabels["app.kubernetes.io/name"]
	if label == "" || spec.Template.Metadata.Labels["app.kubernetes.io/name"] != label {
		t.Errorf("selector label = %q, want a nonempty label that matches the pod template", label)
	}
	headless, ok := all["Service/"+spec.ServiceName]
	if !ok || headless.Spec["clusterIP"] != "None" || headless.Spec["publishNotReadyAddresses"] != true {
		t.Errorf("the service that names the pods: %+v", headless)
	}
	budget := all["PodDisruptionBudget/etcd"]
	if budget.Spec["maxUnavailable"] != float64(1) {
		t.Errorf("the disruption budget must allow one of three members to be down: %+v", budget.Spec)
	}
	for _, name := range []string{"Service/etcd", "Service/" + spec.ServiceName} {
		if selector, _ := all[name].Spec["selector"].(map[string]any); selector["app.kubernetes.io/name"] != label {
			t.Errorf("%s has selector %v, want the name label %v", name, selector, label)
		}
	}
	for _, pod := range []string{"etcd-0", "etcd-1", "etcd-2"} { // as Kubernetes names them
		args := checkContainer(t, spec.Template.Spec.Containers[0], map[string]string{"POD_NAME": pod})
		url := "http://" + pod + "." + spec.ServiceName + ":2380"
		if !slices.ContainsFunc(args, func(a string) bool {
			return strings.HasPrefix(a, "--initial-cluster=") &&
				slices.Contains(strings.Split(a[len("--initial-cluster="):], ","), pod+"="+url)
		}) || !slices.Contains(args, "--initial-advertise-peer-urls="+url) {
			t.Errorf("%s is not a member with its own URL: %q", pod, args)
		}
	}
}
