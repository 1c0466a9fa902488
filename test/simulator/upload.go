package simulator

import (
	"fmt"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// uploadThreshold is the minimum size in bytes of values that clients upload in pieces.
const uploadThreshold = 40

// upload sends a large value in pieces, followed by the transaction that uses it.
func (c *client) upload() {
	c.seq++
	id := machine.UploadID{}
	copy(id[:], fmt.Sprintf("up-%d-%d", c.id, c.seq))
	value := append(c.newValue(), make([]byte, 200)...)
	key := c.sim.randomKey()
	t := &kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(key), Value: value}}, ID: kv.RequestID{Client: c.requestClient(), Seq: c.seq}}
	const pieceBytes = 70
	var next func(offset int)
	next = func(offset int) {
		if offset >= len(value) || c.sim.clientRand.chance(0.05) { // sometimes the transaction follows before the last piece
			c.sendTxn(&command{txn: t, upload: id}, []registerInput{{kind: opPut, key: key, value: string(value)}})
			return
		}
		end := min(offset+pieceBytes, len(value))
		p := &piece{machine.Piece{Upload: id, Offset: int64(offset), Total: int64(len(value))}, value[offset:end]}
		c.propose(&command{piece: p}, func(bool) { next(end) })
	}
	next(0)
}

// storePiece records a piece of a large value.
func (m *model) storePiece(p *piece) {
	if m.uploads[p.Upload] == nil {
		m.uploads[p.Upload] = map[int64]int64{}
	}
	m.uploads[p.Upload][p.Offset] = int64(len(p.data))
}

// finishUpload ends the piecewise upload of a command's large value, and reports whether all pieces
// have arrived. It returns true for a command without an upload.
func (m *model) finishUpload(c *command) bool {
	if c.upload == (machine.UploadID{}) {
		return true
	}
	total := int64(0)
	for _, n := range m.uploads[c.upload] {
		total += n
	}
	delete(m.uploads, c.upload)
	return total == int64(len(c.txn.Success[0].Value))
}
