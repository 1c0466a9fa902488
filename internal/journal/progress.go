package journal

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/concord-kv/concord/internal/state/machine"
)

// progress records how far the journal has come with purges and with the expiry of old records. It
// is stored in the file stateName. If that file is lost, the journal only repeats some of this
// work.
type progress struct {
	ID uint64 `json:"id,string"`
	// Purged is the number of purge commands that this member has completed, by removing the purged
	// values from all segments.
	Purged uint64 `json:"purged"`
	// Expired identifies the newest history record that was deleted because of the age or size
	// limit. The history is divided into parts ([machine.Series]), and Expired has one mark for
	// each part.
	Expired machine.Marks `json:"expired"`
}

// loadProgress reads the file that records which history records have been purged or have expired.
// It returns no progress if the file is missing or invalid, or if the ID in the file differs from
// id.
func (j *Journal) loadProgress(id uint64) progress {
	var p progress
	f, err := j.fs.OpenFile(j.path(stateName), os.O_RDONLY)
	if err != nil {
		return progress{ID: id}
	}
	defer f.Close()
	data := make([]byte, 4<<10)
	n, _ := f.ReadAt(data, 0) // the checksum shows whether it is complete
	text, sum, _ := bytes.Cut(data[:n], []byte("\n"))
	if string(sum) != fmt.Sprintf("%08x\n", checksum(id, text)) {
		return progress{ID: id}
	}
	if err := json.Unmarshal(text, &p); err != nil || p.ID != id {
		return progress{ID: id}
	}
	return p
}

func (j *Journal) saveProgress() error {
	text, err := json.Marshal(j.progress)
	if err != nil {
		return err
	}
	return j.saveFile(stateName, fmt.Appendf(text, "\n%08x\n", checksum(j.progress.ID, text)))
}

// saveFile replaces a small file. It syncs the content before the rename, so that a crash leaves
// the old or the new content.
func (j *Journal) saveFile(name string, data []byte) error {
	if err := j.makeDir(); err != nil {
		return err
	}
	temp := j.path(name + tempSuffix)
	f, err := j.fs.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, 0)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return errors.Join(j.fs.Rename(temp, j.path(name)), j.fs.SyncDir(j.dir))
}
