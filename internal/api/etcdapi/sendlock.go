package etcdapi

// sendLock is a mutex whose holder may wait for the network. With a sync.Mutex, the virtual time of testing/synctest would
// stand still while a goroutine waits for the lock, so the network of a test would never deliver.
type sendLock chan struct{}

func newSendLock() sendLock { return make(sendLock, 1) }

func (l sendLock) Lock() { l <- struct{}{} }

// TryLock acquires the lock if it is free, and reports whether it has acquired the lock.
func (l sendLock) TryLock() bool {
	select {
	case l <- struct{}{}:
		return true
	default:
		return false
	}
}

func (l sendLock) Unlock() { <-l }
