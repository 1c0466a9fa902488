package kubernetes

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/yaml"
)

// objects contains the objects of a release.
type objects struct {
	set               *appsv1.StatefulSet
	config            *corev1.ConfigMap
	clients, headless *corev1.Service
	budget            *policyv1.PodDisruptionBudget
	monitor           *monitoringv1.ServiceMonitor // can be nil
	job               *batchv1.Job                 // can be nil
}

// decode returns an error for unknown kinds, unknown or repeated fields, and values of a wrong
// type.
func decode(manifests string) (o objects, err error) {
	scheme := runtime.NewScheme()
	if err := errors.Join(appsv1.AddToScheme(scheme), corev1.AddToScheme(scheme), policyv1.AddToScheme(scheme), monitoringv1.AddToScheme(scheme),
		batchv1.AddToScheme(scheme), rbacv1.AddToScheme(scheme)); err != nil {
		return o, err
	}
	decoder := serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDeserializer()
	for documents := yaml.NewYAMLReader(bufio.NewReader(strings.NewReader(manifests))); ; {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return o, err
		}
		object, _, err := decoder.Decode(document, nil, nil)
		if err != nil {
			return o, fmt.Errorf("%w in:\n%s", err, document)
		}
		switch object := object.(type) {
		case *appsv1.StatefulSet:
			o.set = object
		case *corev1.ConfigMap:
			o.config = object
		case *corev1.Service:
			if object.Spec.ClusterIP == corev1.ClusterIPNone {
				o.headless = object
			} else {
				o.clients = object
			}
		case *policyv1.PodDisruptionBudget:
			o.budget = object
		case *monitoringv1.ServiceMonitor:
			o.monitor = object
		case *batchv1.Job:
			o.job = object
		case *rbacv1.Role, *rbacv1.RoleBinding, *corev1.ServiceAccount:
		default:
			return o, fmt.Errorf("unexpected object %T", object)
		}
	}
	if o.set == nil || o.config == nil || o.clients == nil || o.headless == nil || o.budget == nil {
		return o, errors.New("want a StatefulSet, a ConfigMap, a service, a headless service and a PodDisruptionBudget")
	}
	return o, nil
}

// mustRender returns the objects of a release.
func mustRender(t *testing.T, name string, flags ...string) objects {
	t.Helper()
	manifests, err := template(name, flags...)
	must(t, err)
	o, err := decode(join(manifests))
	must(t, err)
	return o
}

// containerPort returns the number of a named port of the first container, or 0.
func containerPort(pod *corev1.PodSpec, name string) int32 {
	for _, p := range pod.Containers[0].Ports {
		if p.Name == name {
			return p.ContainerPort
		}
	}
	return 0
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
