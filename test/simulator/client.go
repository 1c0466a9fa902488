package simulator

import "github.com/concord-kv/concord/kv"

// action is a type of client request.
type action int

const (
	actGet action = iota
	actPut
	actDelete
	actSwap            // put if the value is the expected one
	actCompareRevision // put if the mod revision is the expected one, otherwise read
	actMultiKey        // put and delete several keys, with reads in between
	actRange           // read all keys, at the current or an older revision
	actLeased          // put with a lease
	actTTL             // put with a TTL
	actUpload          // put with a value that was uploaded in pieces
	actNoChange        // transaction that fails or changes nothing, and must not create a revision
	actions
)

// client is a simulated client. It sends one request at a time to any member, and checks all
// results. If it receives no response, it repeats the request with the same request ID.
type client struct {
	sim      *simulation
	id       int
	seq      uint64
	member   *member
	attempts uint64 // number of attempts; responses to earlier attempts are discarded
	// useCallers is true if the client sends some of its writes as a user or with an access token,
	// to test the permission checks.
	useCallers bool
}

// schedule schedules the next request, unless the clients must stop.
func (c *client) schedule() {
	if c.sim.clientsStopped {
		return
	}
	c.sim.loop.after(c.sim.clientRand.exponential(c.sim.settings.workload.pause), c.sendNext)
}

func (c *client) sendNext() {
	if c.sim.clientsStopped {
		return
	}
	if c.member == nil || c.sim.clientRand.chance(0.1) {
		c.switchMember()
	}
	switch a := c.chooseAction(); a {
	case actGet:
		c.get(c.sim.randomKey(), c.readLevel())
	case actRange:
		c.scan()
	case actUpload:
		c.upload()
	default:
		c.write(c.newTxn(a))
	}
}

func (c *client) switchMember() { c.member = c.sim.members[c.sim.clientRand.IntN(len(c.sim.members))] }

func (c *client) readLevel() kv.ReadLevel {
	return pick(c.sim.clientRand, c.sim.settings.workload.readLevels...)
}

func (c *client) chooseAction() action {
	total := 0
	for _, weight := range c.sim.settings.workload.weights {
		total += weight
	}
	n := c.sim.clientRand.IntN(total)
	for a, weight := range c.sim.settings.workload.weights {
		n -= weight
		if n < 0 {
			return action(a)
		}
	}
	return actGet
}

// write sends a transaction. To test the permission checks, it sometimes sends it as a user or with
// an access token. The last argument describes the transaction for the linearizability checker.
func (c *client) write(t *kv.Txn, as []registerInput) {
	c.sendTxn(&command{txn: t, caller: c.drawCaller()}, as)
}

func (c *client) sendTxn(cmd *command, as []registerInput) {
	s, t := c.sim, cmd.txn
	var ends []func(registerOutput, int64)
	for _, a := range as {
		if !mayExpire(a.key) {
			ends = append(ends, s.clientHistory.record(c.id, a, s.loop.now))
		}
	}
	cmd = s.registerCommand(cmd)
	r := &request{idempotent: !t.ID.IsZero()}
	r.send = func(m *member, done func(any, error)) { m.propose(cmd, done) }
	r.done = func(res any, err error, unknown bool) {
		if s.trace.enabled() {
			s.logf("client %d %s -> %s", c.id, describeTxn(t), describeResponse(res, err, unknown))
		}
		if unknown {
			return
		}
		if err != nil && r.unknown {
			return // an earlier attempt can still be executed
		}
		out := registerOutput{failed: err != nil}
		if err == nil {
			out.swapped = res.(*kv.TxnResult).Succeeded
		}
		for _, end := range ends {
			end(out, s.loop.now)
		}
		s.checkResult(cmd, r.notBefore, res, err)
	}
	c.start(r)
}

// get reads one key.
func (c *client) get(key string, level kv.ReadLevel) {
	s := c.sim
	end := func(registerOutput, int64) {}
	if level != kv.Eventual && !mayExpire(key) {
		end = s.clientHistory.record(c.id, registerInput{kind: opGet, key: key}, s.loop.now)
	}
	request := kv.Range{Key: []byte(key), Level: level}
	c.read(&request, func(res *kv.RangeResult) {
		out := registerOutput{}
		if len(res.KVs) > 0 {
			out.value = string(res.KVs[0].Value)
		}
		end(out, s.loop.now)
	})
}

// scan reads all keys, sometimes with a limit or at an older revision.
func (c *client) scan() {
	request := kv.Range{Key: []byte("k"), End: []byte("l"), Level: c.readLevel()}
	if c.sim.clientRand.chance(0.3) {
		request.Revision = c.sim.model.compacted + kv.Revision(c.sim.clientRand.IntN(int(c.sim.model.revision-c.sim.model.compacted)+1))
	}
	if c.sim.clientRand.chance(0.3) {
		request.Limit = int64(1 + c.sim.clientRand.IntN(4))
	}
	c.read(&request, func(*kv.RangeResult) {})
}

func (c *client) read(rangeRequest *kv.Range, seen func(*kv.RangeResult)) {
	s := c.sim
	r := &request{idempotent: true}
	var from *member
	r.send = func(m *member, done func(any, error)) {
		from = m
		m.read(rangeRequest, done)
	}
	r.done = func(res any, err error, unknown bool) {
		if s.trace.enabled() {
			s.logf("client %d %v %q@%d at %s -> %s", c.id, rangeRequest.Level, rangeRequest.Key, rangeRequest.Revision, from, describeResponse(res, err, unknown))
		}
		if unknown {
			return
		}
		s.checkRead(from, rangeRequest, r.notBefore, response{res, err})
		if err == nil {
			seen(res.(*kv.RangeResult))
		}
	}
	c.start(r)
}

// propose sends a command. It does not retry the command if the outcome is unknown. When the
// request has ended, propose calls the callback, whose argument is true if the command succeeded.
func (c *client) propose(cmd *command, then func(ok bool)) {
	s := c.sim
	cmd = s.registerCommand(cmd)
	r := &request{}
	r.send = func(m *member, done func(any, error)) { m.propose(cmd, done) }
	r.done = func(res any, err error, unknown bool) {
		if s.trace.enabled() {
			s.logf("client %d %s -> %s", c.id, describeCommand(cmd), describeResponse(res, err, unknown))
		}
		if !unknown {
			s.checkResult(cmd, r.notBefore, res, err)
		}
		ok := !unknown && err == nil
		if l := s.model.leases[cmd.keepAlive]; ok && l != nil {
			l.requestedAt = max(l.requestedAt, r.start)
		}
		then(ok)
	}
	r.next = func() {}
	c.start(r)
}
