package coord_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
)

// openExample opens an embedded store. A client of package client can replace it in all examples.
func openExample() (store kv.Store, done func()) {
	dir, err := os.MkdirTemp("", "concord-")
	if err != nil {
		log.Fatal(err)
	}
	db, err := concord.Open(context.Background(), filepath.Join(dir, "data"))
	if err != nil {
		log.Fatal(err)
	}
	return db, func() {
		if err := db.Close(); err != nil {
			log.Fatal(err)
		}
		if err := os.RemoveAll(dir); err != nil {
			log.Fatal(err)
		}
	}
}

// Only one process at a time runs the function. Its context ends before another process can acquire
// the lock.
func ExampleDo() {
	ctx := context.Background()
	store, done := openExample()
	defer done()

	err := coord.Do(ctx, store, "deploy", func(ctx context.Context) error {
		fmt.Println("deploying")
		return ctx.Err()
	})
	fmt.Println(err)
	// Output:
	// deploying
	// <nil>
}

// One process at a time runs the scheduler. If it fails, another process continues.
func ExampleLead() {
	ctx, cancel := context.WithCancel(context.Background())
	store, done := openExample()
	defer done()

	err := coord.Lead(ctx, store, "scheduler", func(ctx context.Context) error {
		fmt.Println("this process is the leader")
		cancel() // a real program continues until its end
		<-ctx.Done()
		return ctx.Err()
	})
	fmt.Println(err)
	// Output:
	// this process is the leader
	// context canceled
}

// The key of a service exists as long as its process.
func ExampleRegister() {
	ctx, cancel := context.WithCancel(context.Background())
	store, done := openExample()
	defer done()

	var running sync.WaitGroup
	running.Go(func() {
		if err := coord.Register(ctx, store, "services/web/1", "10.0.0.1:80"); err != nil {
			log.Print(err)
		}
	})
	for e := range store.Watch(ctx, kv.WatchRequest{Key: []byte("services/web/1"), Start: 1}) {
		if len(e.Events) > 0 {
			fmt.Printf("%s\n", e.Events[0].KV.Value)
			break
		}
	}
	cancel()
	running.Wait() // the key is deleted
	// Output: 10.0.0.1:80
}

// Up to three clients can hold this lock at the same time. With the option Try, Acquire does not
// wait.
func ExampleAcquire() {
	ctx := context.Background()
	store, done := openExample()
	defer done()

	for range 4 {
		lock, err := coord.Acquire(ctx, store, "downloads", coord.Slots(3), coord.Try())
		if err != nil {
			fmt.Println(err)
			continue
		}
		defer lock.Release(ctx)
		fmt.Println("acquired")
	}
	// Output:
	// acquired
	// acquired
	// acquired
	// the lock is held by another client
}

// The store rejects the writes of a process that has lost its lock, even if the process has not
// noticed the loss.
func ExampleFenced() {
	ctx := context.Background()
	store, done := openExample()
	defer done()

	lock, err := coord.Acquire(ctx, store, "deploy")
	if err != nil {
		log.Fatal(err)
	}
	defer lock.Release(ctx)
	fenced := coord.Fenced(store, lock)
	_, err = kv.Put(ctx, fenced, "version", "1")
	fmt.Println(err)

	if err := coord.Break(ctx, store, "deploy"); err != nil {
		log.Fatal(err)
	}
	_, err = kv.Put(ctx, fenced, "version", "2")
	fmt.Println(err)
	// Output:
	// <nil>
	// nothing was changed: the lock is lost: another client can acquire it
}

// The leader of an election publishes a value, for example its address.
func ExampleElection() {
	ctx := context.Background()
	store, done := openExample()
	defer done()

	e := coord.NewElection(store, "web")
	if _, err := e.Campaign(ctx, "10.0.0.1:80"); err != nil {
		log.Fatal(err)
	}
	for leader, err := range coord.NewElection(store, "web").Observe(ctx) {
		fmt.Println(leader.Value, err)
		break
	}
	fmt.Println(e.Resign(ctx))
	// Output:
	// 10.0.0.1:80 <nil>
	// <nil>
}

// A barrier makes processes wait until another process opens it.
func ExampleBarrier() {
	ctx := context.Background()
	store, done := openExample()
	defer done()

	b := coord.NewBarrier(store, "migration")
	if err := b.Hold(ctx); err != nil {
		log.Fatal(err)
	}
	time.AfterFunc(10*time.Millisecond, func() {
		fmt.Println("the migration is finished")
		if err := b.Release(ctx); err != nil {
			log.Print(err)
		}
	})
	fmt.Println(b.Wait(ctx))
	// Output:
	// the migration is finished
	// <nil>
}

// The participants start together and end together.
func ExampleDoubleBarrier() {
	ctx := context.Background()
	store, done := openExample()
	defer done()

	var group sync.WaitGroup
	for range 3 {
		group.Go(func() {
			b := coord.NewDoubleBarrier(store, "simulation", 3)
			if _, err := b.Enter(ctx); err != nil {
				log.Fatal(err)
			}
			fmt.Println("running")
			if err := b.Leave(ctx); err != nil {
				log.Fatal(err)
			}
		})
	}
	group.Wait()
	// Output:
	// running
	// running
	// running
}

// A counter creates unique IDs.
func ExampleCounter() {
	ctx := context.Background()
	store, done := openExample()
	defer done()

	ids := coord.NewCounter(store, "orders/last-id")
	for range 2 {
		fmt.Println(ids.Add(ctx, 1))
	}
	// Output:
	// 1 <nil>
	// 2 <nil>
}

// Each job is given to one worker at a time. A job is delivered again if its worker fails.
func ExampleQueue() {
	ctx, cancel := context.WithCancel(context.Background())
	store, done := openExample()
	defer done()

	q := coord.NewQueue(store, "mails")
	if _, err := q.Add(ctx, []byte("welcome ann")); err != nil {
		log.Fatal(err)
	}
	err := q.Work(ctx, func(ctx context.Context, j *coord.Job) error {
		fmt.Printf("%s, attempt %d\n", j.Data, j.Attempt)
		cancel() // a real worker continues with the next job
		return nil
	})
	fmt.Println(err)
	// Output:
	// welcome ann, attempt 1
	// context canceled
}

// List returns the clients that hold a lock or wait for it.
func ExampleList() {
	ctx := context.Background()
	store, done := openExample()
	defer done()

	lock, err := coord.Acquire(ctx, store, "deploy", coord.Info(map[string]string{"version": "1.2"}))
	if err != nil {
		log.Fatal(err)
	}
	defer lock.Release(ctx)
	locks, err := coord.List(ctx, store, "")
	if err != nil {
		log.Fatal(err)
	}
	for _, l := range locks {
		fmt.Printf("%s held=%v %s %s\n", l.Name, l.Held, l.Mode, l.Info)
	}
	// Output: deploy held=true exclusive {"version":"1.2"}
}
