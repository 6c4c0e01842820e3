//go:build !lockcheck

package lockorder

import "sync"

// Mutex is a mutex of rank R.
type Mutex[R Rank] = sync.Mutex
