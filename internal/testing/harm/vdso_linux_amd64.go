package harm

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// takeVDSO redirects the vDSO's clock_gettime to clockGettime. That takes one atomic store, of a near jump to a
// trampoline: the scheduler reads the clock whenever it preempts this goroutine, so the function must work at every step.
func takeVDSO() error {
	if vdsoTaken {
		return nil
	}
	image, err := vdsoFromClockGettime()
	if err != nil {
		return err
	}
	clock, _, _ := entries()
	code := binary.LittleEndian.AppendUint64([]byte{0x48, 0xb8}, uint64(clock)) // mov rax, clock
	code = append(code, 0xff, 0xe0)                                             // jmp rax

	trampoline := len(image) - len(code) // the image ends with section headers and padding, which never run
	copy(image[trampoline:], code)

	// With one processor no other goroutine is inside the function, where it could resume in the middle of the
	// jump, or return the true time after the rate has changed. The runtime's monitor thread still may be,
	// for the two instructions that the jump replaces.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const jumpSize = 5
	first := [8]byte(image)
	first[0] = 0xe9 // jmp trampoline
	binary.LittleEndian.PutUint32(first[1:], uint32(trampoline-jumpSize))
	atomic.StoreUint64((*uint64)(unsafe.Pointer(&image[0])), binary.LittleEndian.Uint64(first[:]))
	vdsoTaken = true
	return nil
}

// vdsoFromClockGettime returns the vDSO from that function to its end. It may be written to: the
// process gets a page of its own then.
func vdsoFromClockGettime() ([]byte, error) {
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		return nil, err
	}
	var from, to uintptr
	for line := range strings.Lines(string(maps)) {
		if strings.Contains(line, "[vdso]") {
			if _, err := fmt.Sscanf(line, "%x-%x", &from, &to); err != nil {
				return nil, err
			}
		}
	}
	if from == 0 {
		return nil, errors.New("there is no vDSO")
	}
	image := unsafe.Slice((*byte)(address(from)), to-from)
	if err := unix.Mprotect(image, unix.PROT_READ|unix.PROT_WRITE|unix.PROT_EXEC); err != nil {
		return nil, err
	}
	file, err := elf.NewFile(bytes.NewReader(image))
	if err != nil {
		return nil, err
	}
	symbols, err := file.DynamicSymbols()
	if err != nil {
		return nil, err
	}
	for _, s := range symbols {
		if s.Name == "__vdso_clock_gettime" && s.Value%8 == 0 {
			return image[s.Value:], nil
		}
	}
	return nil, errors.New("the vDSO has no clock_gettime")
}

// address is a pointer to what the kernel has put there, of which the garbage collector
// knows nothing. To convert a uintptr is what go vet takes for a mistake.
func address(at uintptr) unsafe.Pointer { return *(*unsafe.Pointer)(unsafe.Pointer(&at)) }
