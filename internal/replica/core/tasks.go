package core

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

type taskQueue struct {
	waiting []Task // not issued, because a configuration change is being applied
	issued  []Task // without a result
	// changing is true while the state machine applies a configuration change.
	changing bool
}

// add adds committed entries to the tasks for the state machine. A configuration change is always
// the last entry of its task. add returns the approximate size of the entries on disk.
func (q *taskQueue) add(ents []*raftpb.Entry) (bytes int64) {
	for len(ents) > 0 {
		n := 0
		for n < len(ents) {
			bytes += diskSize(ents[n])
			n++
			if ents[n-1].GetType() != raftpb.EntryNormal {
				break
			}
		}
		q.waiting = append(q.waiting, Task{Entries: ents[:n:n]})
		ents = ents[n:]
	}
	return bytes
}

func (q *taskQueue) hasChange() bool {
	return q.changing || slices.ContainsFunc(q.waiting, Task.endsWithChange)
}

func (t Task) endsWithChange() bool {
	n := len(t.Entries)
	return n > 0 && t.Entries[n-1].GetType() != raftpb.EntryNormal
}

// diskSize estimates the size of a log entry on disk, to decide when the next snapshot is due.
func diskSize(e *raftpb.Entry) int64 {
	// Round the entry's size up to whole sectors, so that many tiny entries trigger a snapshot
	// sooner. A restart then has fewer entries to read.
	const sector = 512
	return (int64(entryBytes(e)) + sector - 1) / sector * sector
}

// issueTasks passes queued work to the state machine, such as entries to apply; see [Task]. It then
// requests a snapshot if one is due.
func (c *Core) issueTasks() {
	q := &c.tasks
	for len(q.waiting) > 0 && !q.changing && !c.mustWaitForMemory(q.waiting[0]) {
		task := q.waiting[0]
		q.waiting[0] = Task{}
		q.waiting = q.waiting[1:]
		if task.endsWithChange() {
			q.changing = true
			change := decodeChange(task.Entries[len(task.Entries)-1])
			task.RejectChange = checkChange(c.conf.state, change) != nil
		}
		c.issueTask(task)
	}
	// Take no snapshot while a received snapshot waits to be installed, because the Raft
	// configuration is then newer than the state machine.
	awaitsInstall := slices.ContainsFunc(q.waiting, func(t Task) bool { return t.Install.Index != 0 })
	if q.changing || awaitsInstall {
		return
	}
	if c.beginSnapshotIfDue() {
		c.issueTask(Task{TakeSnapshot: c.conf.state})
	}
}

func (c *Core) issueTask(task Task) {
	c.tasks.issued = append(c.tasks.issued, task)
	c.out.Tasks = append(c.out.Tasks, task)
}

// decodeChange decodes a committed configuration change. It panics if the entry is
// invalid, because a committed entry cannot be rejected.
func decodeChange(e *raftpb.Entry) *raftpb.ConfChangeV2 {
	cc := &raftpb.ConfChangeV2{}
	if err := proto.Unmarshal(e.GetData(), cc); err != nil {
		panic(fmt.Sprintf("replica: decode configuration change in entry %d: %v", e.GetIndex(), err))
	}
	return cc
}

func (c *Core) taskDone(done *Applied) {
	q := &c.tasks
	if len(q.issued) == 0 {
		panic("replica: a task result was reported, but no task was issued")
	}
	task := q.issued[0]
	q.issued[0] = Task{}
	q.issued = q.issued[1:]
	replaying := c.replaying()
	c.detector.TaskApplied()
	c.state.Stuck = false
	switch {
	case task.Install.Index != 0:
		c.state.Applied = task.Install.Index
		c.abandonRequests()
		c.detector.SendSoon()
	case len(task.Entries) > 0:
		c.entriesApplied(task, done)
	}
	if replaying && !c.replaying() {
		c.replayDone()
	}
}

func (c *Core) entriesApplied(task Task, done *Applied) {
	last := task.Entries[len(task.Entries)-1]
	if done.Index != last.GetIndex() {
		panic(fmt.Sprintf("replica: a task was applied up to entry %d, but its last entry is %d", done.Index, last.GetIndex()))
	}
	if c.tasks.changing && task.endsWithChange() {
		c.tasks.changing = false
		c.changeApplied(last, done.ConfChanged)
	}
	c.removeAppliedGroups(done.Groups)
	c.localChangesApplied(done.Changes, last.GetTerm())
	c.requeueLostGroups(last.GetTerm())
	c.state.Applied = done.Index
	c.reportApplied(task.Entries)
}

// changeApplied is called after the state machine has processed the configuration change in e. If
// the change was accepted, it activates the new Raft configuration.
func (c *Core) changeApplied(e *raftpb.Entry, accepted bool) {
	if !accepted {
		if c.writes.removal == e.GetIndex() {
			c.writes.removal = 0 // this member stays
		}
		return
	}
	c.setConfiguration(c.node.ApplyConfChange(decodeChange(e)), e.GetIndex())
	c.saveConfiguration()
	c.updatePeers()
	if c.conf.isOnlyVoter(c.id) && !c.isLeader() { // the leader has handed over the only vote
		c.election.campaignAt = max(c.now, 1)
	}
}

func (c *Core) reportApplied(ents []*raftpb.Entry) {
	_ = c.node.Step(&raftpb.Message{Type: raftpb.MsgStorageApplyResp.Enum(), To: new(c.id), From: new(raft.LocalApplyThread), Entries: ents})
}

// abandonRequests is called after a snapshot was installed. It ends the requests in progress with
// an error, because the snapshot may contain their effects, and their results are unknown.
func (c *Core) abandonRequests() {
	c.abandonSentGroups(c.queue.sent)
	for len(c.conf.local) > 0 {
		c.failLocalChange(c.conf.local[0].id, ErrLeaderChanged)
	}
}
