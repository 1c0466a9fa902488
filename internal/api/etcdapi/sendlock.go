package etcdapi

// sendLock is a mutex that may be held during a network send. It is a channel because of
// testing/synctest. There, waiting for a sync.Mutex stops the virtual clock, so a simulated send
// would never finish.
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
