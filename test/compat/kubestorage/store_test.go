package kubestorage

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"k8s.io/apimachinery/pkg/api/apitesting"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/utils/clock"

	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	// resources is the path prefix of the objects.
	resources = "/pods/"
	// mark precedes each stored value, so that the tests notice if the transformer is
	// not used.
	mark = "stored:"
)

// world is a store with its client, codec and transformer.
type world struct {
	storage.Interface
	client *kubernetes.Client
	// kv and lists count the requests of the store.
	kv    *storagetesting.KVRecorder
	lists *storagetesting.KubernetesRecorder
	// codec and form convert objects to stored values. Tests can make them fail.
	codec *breakableCodec
	form  *replaceable
}

// newWorld opens a store with a separate client.
func newWorld(t *testing.T, endpoints []string) *world {
	t.Helper()
	client, err := kubernetes.New(settings(t.Context(), endpoints))
	if err != nil {
		t.Fatal(err)
	}
	w := &world{client: client, codec: newCodec(t), form: &replaceable{}}
	w.lists = storagetesting.NewKubernetesRecorder(client.Kubernetes)
	w.kv = storagetesting.NewKVRecorder(client.KV, w.lists)
	client.KV, client.Kubernetes = w.kv, w.lists
	w.form.set(storagetesting.NewPrefixTransformer([]byte(mark), false))
	compactor := etcd3.NewCompactor(client.Client, 0, clock.RealClock{}, nil)
	leases := etcd3.NewDefaultLeaseManagerConfig()
	leases.ReuseDurationSeconds = 1 // the default of one minute would slow down the tests
	versioner := storage.APIObjectVersioner{}
	s, err := etcd3.New(client, compactor, w.codec,
		func() runtime.Object { return &example.Pod{} }, func() runtime.Object { return &example.PodList{} },
		"", resources, w.pods(), w.form, leases,
		etcd3.NewDefaultDecoder(w.codec, versioner), versioner)
	if err != nil {
		t.Fatal(err)
	}
	w.Interface = s
	t.Cleanup(func() {
		s.Close()
		compactor.Stop()
		if err := client.Close(); err != nil && !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
	return w
}

func newCodec(t *testing.T) *breakableCodec {
	t.Helper()
	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	if err := errors.Join(example.AddToScheme(scheme), examplev1.AddToScheme(scheme)); err != nil {
		t.Fatal(err)
	}
	return &breakableCodec{Codec: apitesting.TestCodec(serializer.NewCodecFactory(scheme), examplev1.SchemeGroupVersion)}
}

var errBroken = errors.New("broken for the test")

// breakableCodec is a codec whose decoder can be made to fail.
type breakableCodec struct {
	runtime.Codec
	broken atomic.Bool
}

func (c *breakableCodec) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	if c.broken.Load() {
		return nil, nil, errBroken
	}
	return c.Codec.Decode(data, defaults, into)
}

// replaceable is a transformer that can be replaced while the store uses it.
type replaceable struct {
	mu     sync.Mutex
	now    value.Transformer
	broken atomic.Bool
}

func (r *replaceable) get() value.Transformer {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.now
}

func (r *replaceable) set(now value.Transformer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.now = now
}

func (r *replaceable) TransformFromStorage(ctx context.Context, data []byte, dataCtx value.Context) ([]byte, bool, error) {
	if r.broken.Load() {
		return nil, false, errBroken
	}
	return r.get().TransformFromStorage(ctx, data, dataCtx)
}

func (r *replaceable) TransformToStorage(ctx context.Context, data []byte, dataCtx value.Context) ([]byte, error) {
	return r.get().TransformToStorage(ctx, data, dataCtx)
}

// UpdatePrefixTransformer replaces the transformer. The returned function restores the
// previous one.
func (w *world) UpdatePrefixTransformer(modify storagetesting.PrefixTransformerModifier) func() {
	return w.UpdateTransformer(func(now value.Transformer) value.Transformer {
		changed := *now.(*storagetesting.PrefixTransformer)
		return modify(&changed)
	})
}

// UpdateTransformer does the same with any transformer.
func (w *world) UpdateTransformer(modify storagetesting.TransformerModifier) func() {
	before := w.form.get()
	w.form.set(modify(before))
	return func() { w.form.set(before) }
}

// corruption reads all objects and returns the error of a store that cannot decode
// them.
func corruption(ctx context.Context) error {
	broken := &replaceable{}
	broken.broken.Store(true)
	_, _, err := etcd3.WithCorruptObjErrorHandlingTransformer(broken).TransformFromStorage(ctx, nil, value.DefaultContext(nil))
	return err
}

// checkStored checks the stored value of a key. It must begin with the mark and must not
// contain the object's resource version.
func (w *world) checkStored(ctx context.Context, t *testing.T, key string) {
	t.Helper()
	r, err := w.client.KV.Get(ctx, key)
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Kvs) != 1 {
		t.Fatalf("found %d keys %s, want 1", len(r.Kvs), key)
	}
	data, marked := strings.CutPrefix(string(r.Kvs[0].Value), mark)
	object, err := runtime.Decode(w.codec, []byte(data))
	if err != nil {
		t.Fatal(err)
	}
	if pod := object.(*example.Pod); !marked || pod.ResourceVersion != "" || pod.SelfLink != "" {
		t.Errorf("wrong stored value of %s: %s", key, r.Kvs[0].Value)
	}
}

// pods returns the resource of the test objects.
func (w *world) pods() schema.GroupResource { return schema.GroupResource{Resource: "pods"} }

// writeElsewhere creates a new revision with a write to another key.
func (w *world) writeElsewhere(ctx context.Context, t *testing.T) int64 {
	t.Helper()
	r, err := w.client.KV.Put(ctx, "elsewhere", "")
	if err != nil {
		t.Fatal(err)
	}
	return r.Header.Revision
}

// compact compacts as kube-apiserver does, and waits until the store has observed the
// compaction.
func (w *world) compact(ctx context.Context, t *testing.T, resourceVersion string) {
	t.Helper()
	rev, err := w.Versioner().ParseResourceVersion(resourceVersion)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, compacted, err := etcd3.Compact(ctx, w.client.Client, 0, int64(rev)); err != nil || compacted != int64(rev) {
		// The compactor's key exists from an earlier compaction.
		seen, _, _, err := etcd3.Compact(ctx, w.client.Client, 0, int64(rev))
		if err == nil {
			_, _, compacted, err = etcd3.Compact(ctx, w.client.Client, seen, int64(rev))
		}
		if err != nil || compacted != int64(rev) {
			t.Fatalf("compacted revision %d, want %d: %v", compacted, rev, err)
		}
	}
	if !utilfeature.DefaultFeatureGate.Enabled(features.ListFromCacheSnapshot) {
		return // the store does not observe compactions
	}
	cluster.Until(t, "the store observes the compaction", func(context.Context) error {
		if got := w.CompactRevision(); got != int64(rev) {
			return fmt.Errorf("compacted revision is %d, want %d", got, rev)
		}
		return nil
	})
}

// keys returns the keys of all objects.
func (w *world) keys(ctx context.Context) ([]string, error) {
	r, err := w.client.KV.Get(ctx, resources, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	var keys []string
	for _, kv := range r.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys, nil
}
