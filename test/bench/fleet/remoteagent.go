package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"sync"

	"github.com/concord-kv/concord/service"
)

// workerProcess is the benchmark's end of a [worker].
type workerProcess struct {
	cmd   *exec.Cmd
	input io.WriteCloser
	ended chan struct{} // closed at the end of the output

	sending sync.Mutex // separate from mu, so that a full input does not hold up the replies
	orders  *json.Encoder

	mu       sync.Mutex
	lastID   int64
	handlers map[int64]func(reply)
}

func startWorker(a *access, log *os.File) (_ *workerProcess, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	p := &workerProcess{cmd: exec.Command(self, "-worker"), ended: make(chan struct{}), handlers: map[int64]func(reply){}}
	p.cmd.Stderr = log
	if p.input, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	output, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go p.dispatch(json.NewDecoder(output))
	p.orders = json.NewEncoder(p.input)
	if err := p.orders.Encode(a); err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

func (p *workerProcess) dispatch(replies *json.Decoder) {
	defer close(p.ended)
	for {
		var r reply
		if err := replies.Decode(&r); err != nil {
			return
		}
		p.mu.Lock()
		handle := p.handlers[r.ID]
		p.mu.Unlock()
		handle(r)
	}
}

// call sends an order, and returns its ID when it has ended. seen receives what a follower sees.
func (p *workerProcess) call(ctx context.Context, o order, seen func(uint64)) (id int64, err error) {
	end := make(chan string, 1)
	p.mu.Lock()
	p.lastID++
	o.ID = p.lastID
	p.handlers[o.ID] = func(r reply) {
		if r.Ended {
			end <- r.Error
		} else {
			seen(r.Seen)
		}
	}
	p.mu.Unlock()

	p.sending.Lock()
	err = p.orders.Encode(o)
	p.sending.Unlock()
	if err != nil {
		return 0, err
	}
	select {
	case failure := <-end:
		if failure != "" {
			return 0, errors.New(failure)
		}
		return o.ID, nil
	case <-p.ended:
		return 0, errors.New("a process with clients has ended; see clients.log")
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

func (p *workerProcess) connect() (agent, error) {
	id, err := p.call(context.Background(), order{Action: doConnect}, nil)
	if err != nil {
		return nil, err
	}
	return remoteAgent{process: p, id: id}, nil
}

// close ends the process. Its errors no longer matter after the measurement.
func (p *workerProcess) close() {
	_ = p.input.Close()
	<-p.ended
	_ = p.cmd.Wait()
}

// remoteAgent is an agent in a worker.
type remoteAgent struct {
	process *workerProcess
	id      int64
}

func (a remoteAgent) followConfig(ctx context.Context, seen func(version int)) error {
	_, err := a.process.call(ctx, order{Action: doFollowConfig, Subject: a.id}, func(version uint64) { seen(int(version)) })
	return err
}

func (a remoteAgent) followService(ctx context.Context, name string, seen func(digest)) error {
	_, err := a.process.call(ctx, order{Action: doFollowService, Subject: a.id, Name: name}, func(d uint64) { seen(digest(d)) })
	return err
}

func (a remoteAgent) holdLock(ctx context.Context, name string) error {
	_, err := a.process.call(ctx, order{Action: doHoldLock, Subject: a.id, Name: name}, nil)
	return err
}

func (a remoteAgent) register(ctx context.Context, in service.Instance) (func(context.Context) error, error) {
	registration, err := a.process.call(ctx, order{Action: doRegister, Subject: a.id, Instance: in}, nil)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		_, err := a.process.call(ctx, order{Action: doDeregister, Subject: registration}, nil)
		return err
	}, nil
}

// close does nothing, because the client ends with its process.
func (a remoteAgent) close() {}
