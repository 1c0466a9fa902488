// Package memberfile reads and writes member.json, the file with the identity of a member in its
// data directory. The file is readable JSON, but must not be edited: a checksum protects it.
package memberfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Name is the name of the file in a data directory.
const Name = "member.json"

// ReserveName is the name of a placeholder file. On a full disk, [Save] deletes it to make room for
// member.json.
const ReserveName = "reserve"

// Format is the format version that Save writes, and the newest one that Load accepts.
const Format = 1

// maxBytes is the maximum size of the file.
const maxBytes = 4 << 20

// File is the content of member.json.
type File struct {
	// Format is the format version of the complete data directory. Save sets it.
	Format int `json:"format"`
	// ID is the random member ID, which never changes and is never 0. Name is not used
	// to identify the member.
	ID   uint64 `json:"id,string"`
	Name string `json:"name"`
	// ClusterID is 0 until the member belongs to a cluster.
	ClusterID uint64 `json:"cluster,string"`
	// ClusterName is the name by which the member discovers its cluster. It is empty if
	// the members are configured as a list.
	ClusterName string `json:"group,omitempty"`
	// Left is set when the member has left the cluster or was removed. It cannot start
	// again from this directory.
	Left bool `json:"left,omitempty"`
	// RejoinAt is set if the cluster has removed this member while the member was unreachable. It
	// contains peer addresses of that cluster. The member contacts these addresses to join with a
	// new ID, and then clears the field.
	RejoinAt []string `json:"rejoin_at,omitempty"`
	// JoinOnly is true from the moment at which a member discards its data until it has joined
	// again. Its cluster still exists, so the member must not form a new one.
	JoinOnly bool `json:"join_only,omitempty"`
	// DataMismatch is set if the member's state differed from the state of a majority, or from the
	// state of another cluster with the same name. The member then discards the data in this
	// directory when it rejoins.
	DataMismatch bool `json:"divergent,omitempty"`
	// Reason says why DataMismatch is set. It is stored in the file [ReasonName].
	Reason Reason `json:"-"`
	// LostIndex is the index of a committed entry that a later leader lacked, or 0 if there is
	// none. This member may have the only copy of that entry, so no snapshot from a leader may
	// replace its data.
	LostIndex uint64 `json:"lost_index,omitempty"`
	// LogLost is set if a message from a leader has proved that the member's log lacks entries that
	// the member had acknowledged. The flag stays set until the data is discarded or recovered.
	LogLost bool `json:"lost,omitempty"`
	// LossIsFinal is a copy of LogLost, set by Save. It is part of the stored format: releases up
	// to 0.4.0 reject a file with it, and would otherwise let the member vote despite its lost log.
	LossIsFinal bool `json:"lost_final,omitempty"`
	// HealedAt is when the member last discarded damaged data without an operator, in seconds
	// since 1970.
	HealedAt int64 `json:"healed_at,omitempty"`
	// StartCount is the number of times that the member has started. If this number decreases, the
	// data directory was replaced by an old copy.
	StartCount uint64 `json:"incarnation"`
	// ReadLease is set if the member may have granted the leader a read lease before it stopped.
	// After a restart, the member must not vote for a new leader until this lease has expired.
	ReadLease bool `json:"read_lease,omitempty"`
	// Bootstrap is the encoded state of the bootstrap protocol. It is empty if the
	// protocol never ran.
	Bootstrap json.RawMessage `json:"founding,omitempty"`
	// Checksum is the CRC-32C of the file's content, computed while this field is 0. [Save] fills
	// it in.
	Checksum uint32 `json:"checksum"`
}

// FormatError means that a newer release wrote the data directory.
type FormatError struct {
	File   string
	Format int
}

func (e *FormatError) Error() string {
	return fmt.Sprintf("%s has data format %d, but this release supports only formats up to %d; "+
		"start the release that wrote it, or a newer one", e.File, e.Format, Format)
}

// CorruptError means that the file is damaged.
type CorruptError struct{ File, Reason string }

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%s is damaged: %s; "+
		"restore this member from a backup, or start it with --rejoin to add it to its cluster as a new member", e.File, e.Reason)
}

// ClusterError means that a data directory contains data of two clusters.
type ClusterError struct {
	File   string // path of member.json
	Source string // the other data, for example "the snapshot"
	Has    uint64 // cluster ID in File
	Want   uint64 // cluster ID of Source
}

// Error returns both cluster IDs and the next step.
func (e *ClusterError) Error() string {
	return fmt.Sprintf("%s belongs to cluster %x, but %s to cluster %x; "+
		"check the data directory: one of them was copied from a different directory", e.File, e.Has, e.Source, e.Want)
}

// Load reads member.json in dir. If the file is missing, the error wraps fs.ErrNotExist. Other
// possible errors are [FormatError], [CorruptError] and file system errors.
func Load(fs vfs.FS, dir string) (File, error) {
	path := filepath.Join(dir, Name)
	b, err := read(fs, path)
	if err != nil {
		return File{}, fmt.Errorf("read %s: %w", path, err)
	}
	f, err := parse(path, b)
	if f.DataMismatch {
		f.Reason = loadReason(fs, dir, f)
	}
	return f, err
}

// LoadPrevious returns the content that member.json had before the last [Save]. That version exists
// only on file systems that can exchange two files atomically.
func LoadPrevious(fs vfs.FS, dir string) (File, error) {
	path := filepath.Join(dir, Name+".tmp")
	b, err := read(fs, path)
	if err != nil {
		return File{}, err
	}
	return parse(path, b)
}

// ProbeDisk tests the disk: it writes and syncs one byte of the file DIR/reserve. It does not
// report a full disk as an error.
func ProbeDisk(fs vfs.FS, dir string) error {
	f, err := fs.OpenFile(filepath.Join(dir, ReserveName), os.O_RDWR|os.O_CREATE)
	if err == nil {
		_, err = f.WriteAt([]byte{0}, 0)
		err = errors.Join(err, f.Sync(), f.Close())
	}
	if vfs.IsNoSpace(err) {
		return nil
	}
	return err
}

func read(fs vfs.FS, path string) (_ []byte, err error) {
	f, err := fs.OpenFile(path, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.NewSectionReader(vfs.SectorReader{File: f}, 0, min(size, maxBytes+1)))
	if errors.Is(err, vfs.ErrBadSector) {
		return nil, &CorruptError{File: path, Reason: err.Error()}
	}
	return b, err
}

// parse decodes b, the content of member.json. It encodes the result again, and returns an error if
// this does not produce exactly b. The argument path is used only in errors.
func parse(path string, b []byte) (File, error) {
	var head struct {
		Format *int `json:"format"`
	}
	if err := json.Unmarshal(b, &head); err != nil {
		return File{}, &CorruptError{File: path, Reason: err.Error()}
	}
	if head.Format == nil || *head.Format < 1 {
		return File{}, &CorruptError{File: path, Reason: "the format version is missing"}
	}
	if *head.Format > Format {
		if hasDamagedVersion(b) {
			return File{}, &CorruptError{File: path, Reason: "the format version does not match the checksum"}
		}
		return File{}, &FormatError{File: path, Format: *head.Format}
	}
	var f File
	if err := json.Unmarshal(b, &f); err != nil {
		return File{}, &CorruptError{File: path, Reason: err.Error()}
	}
	want, err := f.encode() // computes the checksum again
	unchanged := err == nil && bytes.Equal(b, want)
	if !unchanged || !f.isStorable(b) {
		return File{}, &CorruptError{File: path, Reason: "the content does not match the checksum; the file was damaged or edited"}
	}
	return f, nil
}

// hasDamagedVersion reports whether a file only seems to come from a newer release, because its
// version number is damaged. The difference matters: a member may discard damaged data, but never a
// newer release's data.
func hasDamagedVersion(b []byte) bool {
	var f File
	if err := json.Unmarshal(b, &f); err != nil {
		return false
	}
	// Encode the file again with the current format version, and compare the bytes. A damaged
	// version number differs in one byte. A file from a newer release also differs in its checksum.
	f.Format = Format
	original, err := f.encode()
	if err != nil || len(original) != len(b) {
		return false
	}
	changedBytes := 0
	for i := range b {
		if b[i] != original[i] {
			changedBytes++
		}
	}
	return changedBytes == 1
}

// isStorable reports whether f, whose encoding is b, is within the limits of the format.
func (f File) isStorable(b []byte) bool { return f.ID != 0 && len(b) <= maxBytes }

func (f File) encode() ([]byte, error) {
	f.Checksum = 0
	b, err := json.MarshalIndent(f, "", "  ")
	if err != nil {
		return nil, err
	}
	f.Checksum = crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli))
	b, err = json.MarshalIndent(f, "", "  ")
	if err != nil {
		return nil, err
	}
	return append(b, '\n'), nil
}

// reserveBytes is the size of the file DIR/reserve. If Save finds no space, it removes this
// file and tries again.
const reserveBytes = 1 << 20

// Save atomically and durably replaces member.json in dir. It works even on a full disk. After an
// error or a crash, either the old or the new file exists.
func Save(fs vfs.FS, dir string, f File) error {
	f.Format = Format
	f.LossIsFinal = f.LogLost
	save := replace
	if f.DataMismatch {
		save = replaceWithReason
	}
	if err := save(fs, dir, f); err != nil {
		return fmt.Errorf("save %s: %w", filepath.Join(dir, Name), err)
	}
	// Reserve disk space, so that the next Save works on a full disk. Copy-on-write file systems
	// need new blocks even to overwrite a file.
	allocateReserve(fs, dir)
	return nil
}

// replace writes f to a temporary file, and then gives that file the name member.json.
func replace(fs vfs.FS, dir string, f File) error {
	b, err := f.encode()
	if err != nil {
		return err
	}
	if !f.isStorable(b) {
		return fmt.Errorf("the member ID is 0 or the file is too large: ID %x, size %d bytes, limit %d bytes", f.ID, len(b), maxBytes)
	}
	path := filepath.Join(dir, Name)
	temporary := path + ".tmp"

	// The content is synced before the rename. Otherwise, a power failure could leave a member.json
	// without its content.
	err = writeAndSync(fs, temporary, b)
	if vfs.IsNoSpace(err) {
		removeErr := fs.Remove(filepath.Join(dir, ReserveName))
		if removeErr == nil {
			err = writeAndSync(fs, temporary, b)
		}
	}
	if err != nil {
		return err
	}

	// Swap the two files, so that the old one survives under the temporary name. LoadPrevious reads
	// it, and the next Save reuses its disk space.
	if err := vfs.Exchange(fs, temporary, path); err != nil {
		// Fall back to a plain rename. Exchange fails if there is no old file, or if the file
		// system does not support it.
		if err := fs.Rename(temporary, path); err != nil {
			return err
		}
	}
	return fs.SyncDir(dir) // until this sync, a power failure can bring back the old file
}

// allocateReserve creates a file that reserves disk space, so that [Save] can free this space on a
// full disk. Errors are ignored, because the file is not needed otherwise.
func allocateReserve(fs vfs.FS, dir string) {
	f, err := fs.OpenFile(filepath.Join(dir, ReserveName), os.O_RDWR|os.O_CREATE)
	if err != nil {
		return
	}
	_ = f.Allocate(0, reserveBytes)
	_ = f.Close()
}

// writeAndSync overwrites a file in place. It truncates the file only afterwards, so that the write
// reuses the old blocks.
func writeAndSync(fs vfs.FS, path string, b []byte) (err error) {
	f, err := fs.OpenFile(path, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if _, err := f.WriteAt(b, 0); err != nil {
		return err
	}
	if err := f.Truncate(int64(len(b))); err != nil {
		return err
	}
	return f.Sync()
}

// CheckCluster returns a [ClusterError] if the file belongs to a cluster other than the given one.
// The strings are for the error text: the data directory, and where the expected ID comes from,
// such as "the snapshot".
func (f File) CheckCluster(dir, source string, cluster uint64) error {
	if f.ClusterID == 0 || f.ClusterID == cluster {
		return nil
	}
	return &ClusterError{File: filepath.Join(dir, Name), Source: source, Has: f.ClusterID, Want: cluster}
}
