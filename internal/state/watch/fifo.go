package watch

// fifo is a ring buffer that grows.
type fifo[T any] struct {
	buf  []T // length is zero or a power of two
	head int
	n    int
}

const fifoMinSlots = 2

func (f *fifo[T]) len() int { return f.n }

func (f *fifo[T]) cap() int { return len(f.buf) }

// isFull reports whether the next push has to grow the buffer.
func (f *fifo[T]) isFull() bool { return f.n == len(f.buf) }

func (f *fifo[T]) push(v T) {
	if f.n == len(f.buf) {
		f.grow()
	}
	f.buf[(f.head+f.n)&(len(f.buf)-1)] = v
	f.n++
}

func (f *fifo[T]) grow() {
	bigger := make([]T, max(fifoMinSlots, 2*len(f.buf)))
	k := copy(bigger, f.buf[f.head:])
	copy(bigger[k:], f.buf[:f.head])
	f.buf, f.head = bigger, 0
}

// front returns the oldest value, valid until the next push or pop.
func (f *fifo[T]) front() *T { return &f.buf[f.head] }

// at returns the value i places behind the oldest, valid until the next push or pop.
func (f *fifo[T]) at(i int) *T { return &f.buf[(f.head+i)&(len(f.buf)-1)] }

// pop removes the oldest value. If the buffer becomes empty and has more than the given number of slots, it
// is freed.
func (f *fifo[T]) pop(keep int) {
	var zero T
	f.buf[f.head] = zero
	f.head = (f.head + 1) & (len(f.buf) - 1)
	f.n--
	if f.n == 0 && len(f.buf) > keep {
		f.buf, f.head = nil, 0
	}
}
