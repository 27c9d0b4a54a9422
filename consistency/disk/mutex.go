package disk

import "sync"

// Mutex is a lock that is held while the disk is written. The clock of a simulation advances while a goroutine waits
// for it, which it does not for a [sync.Mutex]. So a simulated disk can hang. The zero value is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

// Lock locks m.
func (m *Mutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

// Unlock unlocks m.
func (m *Mutex) Unlock() { <-m.held }
