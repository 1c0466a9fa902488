package kubestorage

import (
	"context"
	"fmt"
	"testing"

	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/storage"
	etcdfeature "k8s.io/apiserver/pkg/storage/feature"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/component-base/featuregate"
	featuregatetesting "k8s.io/component-base/featuregate/testing"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// test is one function of the suite. It runs on a new store.
type test struct {
	name string
	run  func(context.Context, *testing.T, *world)
	// gates contains feature gates and their values, which are set before the store is
	// opened.
	gates map[featuregate.Feature]bool
	// progress requests servers with frequent progress notifications.
	progress bool
}

// plain returns a test that needs only the store.
func plain(name string, run func(context.Context, *testing.T, storage.Interface)) test {
	return test{name: name, run: func(ctx context.Context, t *testing.T, w *world) { run(ctx, t, w.Interface) }}
}

// withGate sets a feature gate for tests.
func withGate(gate featuregate.Feature, on bool, tests ...test) []test {
	changed := make([]test, len(tests))
	for i, one := range tests {
		gates := map[featuregate.Feature]bool{gate: on}
		for other, on := range one.gates {
			gates[other] = on
		}
		one.name, one.gates = fmt.Sprintf("%s/%s=%v", one.name, gate, on), gates
		changed[i] = one
	}
	return changed
}

// withAndWithoutStreams returns the tests twice, without and with range streams.
func withAndWithoutStreams(tests ...test) []test {
	return append(withGate(features.EtcdRangeStream, false, tests...), withGate(features.EtcdRangeStream, true, tests...)...)
}

// TestStorage runs the suite on etcd, and on Concord with one and three members. The
// run on etcd shows that the functions are called correctly.
func TestStorage(t *testing.T) {
	program := cluster.ConcordFor(t)
	var tests []test
	for _, some := range [][]test{writeTests(), deletions(), malformedTests(), lists(), withAndWithoutStreams(streamedListTests()...), watches(), withAndWithoutStreams(streamedWatchTests()...), cacheTests(), additionalTests()} {
		tests = append(tests, some...)
	}
	for _, server := range []struct {
		name  string
		start servers
	}{{"etcd", etcd}, {"concord1", concord(program, 1)}, {"concord3", concord(program, 3)}} {
		t.Run(server.name, func(t *testing.T) {
			for _, test := range tests {
				t.Run(test.name, func(t *testing.T) {
					for gate, on := range test.gates {
						featuregatetesting.SetFeatureGateDuringTest(t, utilfeature.DefaultFeatureGate, gate, on)
					}
					// Reset the detected features, because the next server may have
					// others.
					before := etcdfeature.DefaultFeatureSupportChecker
					etcdfeature.DefaultFeatureSupportChecker = etcdfeature.NewDefaultFeatureSupportChecker()
					t.Cleanup(func() { etcdfeature.DefaultFeatureSupportChecker = before })
					test.run(t.Context(), t, newWorld(t, server.start(t, test.progress)))
				})
			}
		})
	}
}

// writeTests returns the tests of creation, reads and updates.
func writeTests() []test {
	return []test{
		{name: "Create", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestCreate(ctx, t, w, w.checkStored)
		}},
		plain("CreateWithTTL", storagetesting.RunTestCreateWithTTL),
		plain("CreateWithKeyExist", storagetesting.RunTestCreateWithKeyExist),
		plain("Get", storagetesting.RunTestGet),
		plain("KeySchema", storagetesting.RunTestKeySchema),
		{name: "GuaranteedUpdate", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestGuaranteedUpdate(ctx, t, w, w.checkStored)
		}},
		plain("GuaranteedUpdateWithTTL", storagetesting.RunTestGuaranteedUpdateWithTTL),
		{name: "GuaranteedUpdateChecksStoredData", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestGuaranteedUpdateChecksStoredData(ctx, t, w)
		}},
		plain("GuaranteedUpdateWithConflict", storagetesting.RunTestGuaranteedUpdateWithConflict),
		plain("GuaranteedUpdateWithSuggestionAndConflict", storagetesting.RunTestGuaranteedUpdateWithSuggestionAndConflict),
		{name: "TransformationFailure", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestTransformationFailure(ctx, t, w)
		}},
		{name: "Stats", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestStats(ctx, t, w, w.codec, w.form, false)
		}},
		{name: "StatsOfSizes", run: func(ctx context.Context, t *testing.T, w *world) {
			if err := w.EnableResourceSizeEstimation(w.keys); err != nil {
				t.Fatal(err)
			}
			storagetesting.RunTestStats(ctx, t, w, w.codec, w.form, true)
		}},
	}
}

func deletions() []test {
	return []test{
		plain("UnconditionalDelete", storagetesting.RunTestUnconditionalDelete),
		plain("ConditionalDelete", storagetesting.RunTestConditionalDelete),
		plain("DeleteWithSuggestion", storagetesting.RunTestDeleteWithSuggestion),
		plain("DeleteWithSuggestionAndConflict", storagetesting.RunTestDeleteWithSuggestionAndConflict),
		plain("DeleteWithConflict", storagetesting.RunTestDeleteWithConflict),
		plain("DeleteWithSuggestionOfDeletedObject", storagetesting.RunTestDeleteWithSuggestionOfDeletedObject),
		plain("ValidateDeletionWithSuggestion", storagetesting.RunTestValidateDeletionWithSuggestion),
		plain("ValidateDeletionWithOnlySuggestionValid", storagetesting.RunTestValidateDeletionWithOnlySuggestionValid),
		plain("PreconditionalDeleteWithSuggestion", storagetesting.RunTestPreconditionalDeleteWithSuggestion),
		plain("PreconditionalDeleteWithOnlySuggestionPass", storagetesting.RunTestPreconditionalDeleteWithOnlySuggestionPass),
	}
}

// malformedTests returns the tests with stored values that cannot be decoded.
func malformedTests() []test {
	broken := func(name string, set func(*world) func(bool), run func(context.Context, testing.TB, storage.Interface, func(bool))) test {
		return test{name: name, run: func(ctx context.Context, t *testing.T, w *world) { run(ctx, t, w.Interface, set(w)) }}
	}
	codec := func(w *world) func(bool) { return w.codec.broken.Store }
	form := func(w *world) func(bool) { return w.form.broken.Store }
	tests := withGate(features.AllowUnsafeMalformedObjectDeletion, true,
		broken("DeleteWithConflictAndMissingExpectedTransformOrDecodeError", codec, storagetesting.RunTestDeleteWithConflictAndMissingExpectedTransformOrDecodeError),
		broken("DeleteExpectedTransformError", form, storagetesting.RunTestDeleteExpectedTransformOrDecodeError),
		broken("DeleteExpectedDecodeError", codec, storagetesting.RunTestDeleteExpectedTransformOrDecodeError),
		test{name: "DeleteWithSuggestionAndMissingExpectedTransformOrDecodeError", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestDeleteWithSuggestionAndMissingExpectedTransformOrDecodeError(ctx, t, w)
		}},
		test{name: "GetListWithErrorAggregation", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestGetListWithErrorAggregation(ctx, t, w.deleter(), corruption(ctx))
		}},
		test{name: "WatchWithUnsafeDelete", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestWatchWithUnsafeDelete(ctx, t, w, corruption(ctx))
		}})
	return append(tests, withGate(features.AllowUnsafeMalformedObjectDeletion, false,
		test{name: "GetListWithoutErrorAggregation", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestGetListWithoutErrorAggregation(ctx, t, w, corruption(ctx))
		}})...)
}

func lists() []test {
	counted := func(name string, run func(context.Context, *testing.T, storage.Interface, storagetesting.CallsValidation)) test {
		return test{name: name, run: func(ctx context.Context, t *testing.T, w *world) { run(ctx, t, w.Interface, w.checkRequests) }}
	}
	tests := []test{
		plain("ListPaging", storagetesting.RunTestListPaging),
		{name: "GetListNonRecursive", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestGetListNonRecursive(ctx, t, w.writeElsewhere, w)
		}},
		plain("GetListRecursivePrefix", storagetesting.RunTestGetListRecursivePrefix),
		plain("NamespaceScopedList", storagetesting.RunTestNamespaceScopedList),
		{name: "ListInconsistentContinuation", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestListInconsistentContinuation(ctx, t, w, w.compact)
		}},
		{name: "ListResourceVersionMatch", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestListResourceVersionMatch(ctx, t, w)
		}},
	}
	// This feature reads the compactor's key, and the test would count that request.
	tests = append(tests, withGate(features.ListFromCacheSnapshot, false,
		counted("ListContinuation", storagetesting.RunTestListContinuation),
		counted("ListPaginationRareObject", storagetesting.RunTestListPaginationRareObject),
		counted("ListContinuationWithFilter", storagetesting.RunTestListContinuationWithFilter))...)
	return append(tests, withGate(features.ListFromCacheSnapshot, true,
		test{name: "CompactRevision", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestCompactRevision(ctx, t, w, w.writeElsewhere, w.compact)
		}})...)
}

// streamedListTests returns the tests of lists that the store reads with a range stream if
// this is enabled.
func streamedListTests() []test {
	return []test{
		{name: "List", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestList(ctx, t, w, w.compact, false, w.lists)
			w.checkStreams(t)
		}},
		{name: "ConsistentList", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestConsistentList(ctx, t, w, w.writeElsewhere, false, true, false)
			w.checkStreams(t)
		}},
	}
}

func watches() []test {
	return []test{
		plain("Watch", storagetesting.RunTestWatch),
		plain("ClusterScopedWatch", storagetesting.RunTestClusterScopedWatch),
		plain("NamespaceScopedWatch", storagetesting.RunTestNamespaceScopedWatch),
		plain("DeleteTriggerWatch", storagetesting.RunTestDeleteTriggerWatch),
		{name: "WatchFromZero", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestWatchFromZero(ctx, t, w, w.compact)
		}},
		plain("WatchFromNonZero", storagetesting.RunTestWatchFromNonZero),
		plain("DelayedWatchDelivery", storagetesting.RunTestDelayedWatchDelivery),
		{name: "WatchError", run: func(ctx context.Context, t *testing.T, w *world) { storagetesting.RunTestWatchError(ctx, t, w) }},
		plain("WatchContextCancel", storagetesting.RunTestWatchContextCancel),
		plain("WatcherTimeout", storagetesting.RunTestWatcherTimeout),
		plain("WatchDeleteEventObjectHaveLatestRV", storagetesting.RunTestWatchDeleteEventObjectHaveLatestRV),
		plain("WatchInitializationSignal", storagetesting.RunTestWatchInitializationSignal),
		{name: "ProgressNotify", progress: true, run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunOptionalTestProgressNotify(ctx, t, w, w.writeElsewhere)
		}},
		{name: "WatchDispatchBookmarkEvents", progress: true, run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunTestWatchDispatchBookmarkEvents(ctx, t, w, false)
		}},
		plain("SendInitialEventsBackwardCompatibility", storagetesting.RunSendInitialEventsBackwardCompatibility),
		{name: "WatchErrorIsBlockingFurtherEvents", run: func(ctx context.Context, t *testing.T, w *world) {
			storagetesting.RunWatchErrorIsBlockingFurtherEvents(ctx, t, w)
		}},
	}
}

// streamedWatchTests returns the tests of watches that begin with a list.
func streamedWatchTests() []test {
	semantics := plain("WatchSemantics", storagetesting.RunWatchSemantics)
	return append(withGate(features.ConcurrentWatchObjectDecode, true, semantics), semantics,
		plain("WatchSemanticInitialEventsExtended", storagetesting.RunWatchSemanticInitialEventsExtended),
		plain("WatchListMatchSingle", storagetesting.RunWatchListMatchSingle))
}
