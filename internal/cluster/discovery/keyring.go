package discovery

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/memberlist"
)

// gossipKeySize is the size of a gossip key in bytes, for AES-256-GCM.
const gossipKeySize = 32

func checkGossipKeys(keys [][]byte) error {
	for _, k := range keys {
		if len(k) != gossipKeySize {
			return fmt.Errorf("invalid gossip key: %d bytes instead of %d", len(k), gossipKeySize)
		}
	}
	return nil
}

// SetGossipKeys replaces [Config.GossipKeys] without interrupting gossip. The first key encrypts,
// and all keys decrypt. It returns an error if keys is empty. If gossip is off, it does nothing.
func (d *Discovery) SetGossipKeys(keys [][]byte) error {
	if d.keyring == nil {
		return nil // gossip is off
	}
	if len(keys) == 0 {
		return errors.New("no gossip key")
	}
	if err := checkGossipKeys(keys); err != nil {
		return err
	}
	return setKeys(d.keyring, keys)
}

// setKeys replaces all keys of the gossip keyring, and makes keys[0] the encryption key. At most
// one packet is lost during the change. Calls must not be concurrent.
func setKeys(ring *memberlist.Keyring, keys [][]byte) error {
	wanted := func(k []byte) bool {
		return slices.ContainsFunc(keys, func(other []byte) bool { return bytes.Equal(k, other) })
	}
	for _, k := range keys {
		if err := ring.AddKey(k); err != nil {
			return err
		}
	}
	if err := ring.UseKey(keys[0]); err != nil {
		return err
	}
	// Always remove the last key. Removing any other key is a data race: memberlist shifts a slice
	// that other goroutines may be reading.
	for slices.ContainsFunc(ring.GetKeys(), func(k []byte) bool { return !wanted(k) }) {
		all := ring.GetKeys()
		if err := ring.RemoveKey(all[len(all)-1]); err != nil {
			return err
		}
	}
	// Add back any wanted keys that the loop above had to remove.
	for _, k := range keys {
		if err := ring.AddKey(k); err != nil {
			return err
		}
	}
	return nil
}
