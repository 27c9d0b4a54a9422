package kubernetes_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-logr/logr"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/events"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
	"sigs.k8s.io/yaml"

	"github.com/attunekv/attune/deploy/kubernetes"
	"github.com/attunekv/attune/deploy/kubernetes/operator"
)

// patience only ends a test that hangs.
const patience = 3 * time.Minute

// TestAPIServer runs a real API server without controllers and nodes.
func TestAPIServer(t *testing.T) {
	ctrl.SetLogger(logr.Discard())
	env := envtest.Environment{
		UseExistingCluster: new(false),
		ControlPlane: envtest.ControlPlane{
			APIServer: &envtest.APIServer{Path: tool(t, "kube-apiserver")},
			Etcd:      &envtest.Etcd{Path: tool(t, "server")},
		},
		CRDInstallOptions:        envtest.CRDInstallOptions{Paths: []string{"manifests/crd.yaml", "testdata/servicemonitor.yaml"}, MaxTime: patience},
		ControlPlaneStartTimeout: patience, ControlPlaneStopTimeout: patience,
	}
	// Otherwise it needs a default route to find its address.
	env.ControlPlane.APIServer.Configure().Set("advertise-address", "127.0.0.1").Set("endpoint-reconciler-type", "none")
	config, err := env.Start()
	defer env.Stop()
	check(t, err)
	for name, test := range map[string]func(server){
		"manifests": testManifests, "edits": testEdits, "operator": testOperator, "token": testToken, "applications": testApplications,
	} {
		t.Run(name, func(t *testing.T) {
			s, config := server{t: t, namespace: name, kubeconfig: env.KubeConfig}, rest.CopyConfig(config)
			config.WarningHandler = s
			s.Client, err = client.New(config, client.Options{FieldValidation: "Strict"})
			check(t, err)
			labels := map[string]string{"pod-security.kubernetes.io/warn": "restricted"}
			check(t, s.Create(t.Context(), &corev1.Namespace{Name: name, Labels: labels}))
			test(s)
		})
	}
}

// server is a namespace in which unknown fields and warnings fail the test.
type server struct {
	client.Client
	t          *testing.T
	namespace  string
	kubeconfig []byte
}

func (s server) HandleWarningHeader(_ int, _, text string) { s.t.Error("warning:", text) }

func (s server) create(name string, spec values) *unstructured.Unstructured {
	o := &unstructured.Unstructured{Object: values{
		"apiVersion": "attunekv.github.io/v1alpha1", "kind": "Attune", "metadata": values{"name": name, "namespace": s.namespace}, "spec": spec,
	}}
	check(s.t, s.Create(s.t.Context(), o))
	return o
}

func (s server) patch(text string) client.Patch {
	raw, err := yaml.YAMLToJSON([]byte(text))
	check(s.t, err)
	return client.RawPatch(types.MergePatchType, raw)
}

func testManifests(s server) {
	t := s.t
	all := []string{helm(t, "template all chart -f testdata/all.yaml"), helm(t, "template files chart --set backend=pebble,storage=1Gi")}
	for _, file := range []string{"manifests/cache", "manifests/rollout", "manifests/operator", "examples/cache", "examples/autoscaler", "examples/sidecar"} {
		all = append(all, read(t, file+".yaml"))
	}
	all = append(all, strings.ReplaceAll(read(t, "manifests/crd.yaml"), "attunekv.github.io", "example.com"))
	objects, err := kubernetes.Parse(s.namespace, strings.Join(all, "\n---\n"))
	check(t, err)
	for _, o := range objects {
		// A dry run, as the hooks share their names.
		if err := s.Create(t.Context(), o, client.DryRunAll); err != nil {
			t.Errorf("%s %s: %v", o.GetKind(), o.GetName(), err)
		}
	}
	if len(objects) < 40 {
		t.Errorf("found only %d objects", len(objects))
	}

	shop, err := kubernetes.Parse(s.namespace, read(t, "examples/sidecar.yaml"))
	check(t, err)
	check(t, s.Create(t.Context(), shop[0]))
	for _, file := range []string{"examples/sidecar-tls.yaml", "examples/sidecar-login.yaml"} {
		patch, err := yaml.YAMLToJSON([]byte(read(t, file)))
		check(t, err)
		check(t, s.Patch(t.Context(), shop[0], client.RawPatch(types.StrategicMergePatchType, patch)))
	}
}

func testEdits(s server) {
	t, ctx := s.t, s.t.Context()
	o := s.create("cache", values{})
	check(t, s.Patch(ctx, o, s.patch("spec: {shards: 8}")))
	check(t, s.Status().Patch(ctx, o, s.patch("status: {shards: 8}")))
	for edit, want := range map[string]string{
		"controllers: 2, replicas: 2": "<nil>",
		"controllers: 2":              "at least replicas",
		"shards: 16":                  "<nil>",
		"shards: 1":                   "no way back",
		"level: eventual":             "is fixed",
		"storage: 1Gi":                "is fixed",
		"backend: sidecar":            "is fixed",
		"tlsSecret: tls":              "is fixed",
		"autoscaling: {minControllers: 3, maxControllers: 5}":                    "set latencyMicroseconds",
		"autoscaling: {minControllers: 2, maxControllers: 5, memoryPercent: 80}": "at least replicas",
	} {
		if err := s.Patch(ctx, o.DeepCopy(), s.patch("spec: {"+edit+"}"), client.DryRunAll); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: have %v, want %s", edit, err, want)
		}
	}
	for n, want := range map[string]string{"5": "<nil>", "2": "at least replicas", "0": "greater than or equal to 1"} {
		if err := s.SubResource("scale").Patch(ctx, o.DeepCopy(), s.patch("spec: {replicas: "+n+"}")); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("scale to %s: have %v, want %s", n, err, want)
		}
	}
}

func testOperator(s server) {
	t, ctx := s.t, s.t.Context()
	r := operator.Reconciler{Client: s.Client, Events: new(events.FakeRecorder)}
	reconcile := func(o *unstructured.Unstructured, want string) {
		t.Helper()
		_, err := r.Reconcile(ctx, ctrl.Request{NamespacedName: client.ObjectKeyFromObject(o)})
		check(t, err)
		check(t, s.Get(ctx, client.ObjectKeyFromObject(o), o))
		if status := fmt.Sprint(o.Object["status"]); !strings.Contains(status, want) {
			t.Fatalf("want %q in the status %s", want, status)
		}
	}
	reconcile(s.create("all", decode(t, read(t, "testdata/all.yaml"))), "phase:Starting")

	o := s.create("cache", decode(t, "{controllers: 4, storage: 1Gi, networkPolicy: {enabled: true}}"))
	key, set := client.ObjectKeyFromObject(o), new(appsv1.StatefulSet)
	reconcile(o, "wanted:5")
	check(t, s.Get(ctx, key, new(networkingv1.NetworkPolicy)))
	check(t, s.Patch(ctx, o, s.patch("spec: {controllers: 3, networkPolicy: null}")))
	reconcile(o, "phase:Scaling")
	check(t, s.Get(ctx, key, set))
	if *set.Spec.Replicas != 5 || set.Generation != 1 {
		t.Errorf("the StatefulSet changed before data had moved: %d pods, generation %d", *set.Spec.Replicas, set.Generation)
	}
	if err := s.Get(ctx, key, new(networkingv1.NetworkPolicy)); !apierrors.IsNotFound(err) {
		t.Errorf("the NetworkPolicy was not deleted: %v", err)
	}
	check(t, s.Patch(ctx, o, s.patch("spec: {settings: {join: elsewhere}}")))
	reconcile(o, "phase:Refused")

	check(t, s.Create(ctx, &corev1.ConfigMap{Namespace: s.namespace, Name: "taken"}))
	reconcile(s.create("taken", values{}), "does not belong to this Attune")
}

// helm runs helm in the namespace. It skips the hooks, as their jobs would never run.
func (s server) helm(args string) {
	s.t.Helper()
	home := s.t.TempDir()
	kubeconfig := filepath.Join(home, "kubeconfig")
	check(s.t, os.WriteFile(kubeconfig, s.kubeconfig, 0o600))
	cmd := exec.Command(tool(s.t, "helm"), append(strings.Fields(args), "--no-hooks", "--namespace", s.namespace)...)
	cmd.Env = []string{"HOME=" + home, "KUBECONFIG=" + kubeconfig}
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("helm %s: %v\n%s", args, err, out)
	}
}

// chartForAnyVersion returns a copy of the chart for the API server of the tests, which was built without a version number.
func chartForAnyVersion(t *testing.T) string {
	chart := t.TempDir()
	check(t, os.CopyFS(chart, os.DirFS("chart")))
	anyVersion := strings.Replace(read(t, "chart/Chart.yaml"), "kubeVersion:", "#", 1)
	check(t, os.WriteFile(filepath.Join(chart, "Chart.yaml"), []byte(anyVersion), 0o600))
	return chart
}

// Running pods have the generated token, so neither Helm nor the operator may replace or delete it.
func testToken(s server) {
	t, ctx := s.t, s.t.Context()
	keepsToken := func(name string, changes ...func()) {
		t.Helper()
		var first string
		for i, change := range changes {
			change()
			var secret corev1.Secret
			check(t, s.Get(ctx, client.ObjectKey{Namespace: s.namespace, Name: name + "-generated-token"}, &secret))
			token := string(secret.Data["token"])
			if i == 0 {
				first = token
			}
			if len(token) < 32 || token != first {
				t.Errorf("%s has the token %q after change %d, and had %q", name, token, i, first)
			}
		}
	}
	chart := chartForAnyVersion(t)
	upgrade := func(set string) func() {
		return func() { s.helm("upgrade --install helm " + chart + " --set " + set) }
	}
	upgrade("tokenSecret=own")() // so that an upgrade creates the Secret
	keepsToken("helm", upgrade("controllers=3"), upgrade("usersSecret=users,settings.peer-tls=off"), upgrade("tokenSecret=own"))

	o := s.create("cache", values{})
	r := operator.Reconciler{Client: s.Client, Events: new(events.FakeRecorder)}
	reconcile := func() {
		_, err := r.Reconcile(ctx, ctrl.Request{NamespacedName: client.ObjectKeyFromObject(o)})
		check(t, err)
	}
	keepsToken("cache", reconcile, reconcile)
}

// The Secret of an application keeps its login through all changes, and ends with the application.
func testApplications(s server) {
	t, ctx := s.t, s.t.Context()
	follows := func(cluster string, list func(applications string)) {
		t.Helper()
		get := func(application string) (secret corev1.Secret, err error) {
			err = s.Get(ctx, client.ObjectKey{Namespace: s.namespace, Name: cluster + "-app-" + application}, &secret)
			return secret, err
		}
		list("shop")
		shop, err := get("shop")
		check(t, err)
		shop.StringData = map[string]string{"proxy.ini": "a login"}
		check(t, s.Update(ctx, &shop))
		for _, applications := range []string{"shop", "blog,shop", "shop"} {
			list(applications)
			if shop, err := get("shop"); string(shop.Data["proxy.ini"]) != "a login" {
				t.Errorf("%s with %s: the shop has %q, %v", cluster, applications, shop.Data, err)
			}
			if _, err := get("blog"); apierrors.IsNotFound(err) == strings.Contains(applications, "blog") {
				t.Errorf("%s with %s: the Secret of the blog: %v", cluster, applications, err)
			}
		}
	}
	chart := chartForAnyVersion(t)
	follows("helm", func(applications string) {
		s.helm("upgrade --install helm " + chart + " --set usersSecret=users,settings.peer-tls=off,applications={" + applications + "}")
	})

	o := s.create("cache", values{"usersSecret": "users", "settings": values{"peer-tls": "off"}})
	follows("cache", func(applications string) {
		check(t, s.Patch(ctx, o, s.patch("spec: {applications: ["+applications+"]}")))
		restarted := operator.Reconciler{Client: s.Client, Events: new(events.FakeRecorder)}
		_, err := restarted.Reconcile(ctx, ctrl.Request{NamespacedName: client.ObjectKeyFromObject(o)})
		check(t, err)
	})
}
