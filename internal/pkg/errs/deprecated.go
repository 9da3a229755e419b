package errs

import (
	"errors"
	"fmt"
)

// Sentinel errors of earlier releases. A locktype.InvalidError still matches them, for compatibility.
var (
	ErrName         = errors.New("quorumlock: bad name")
	ErrNameTwice    = fmt.Errorf("%w: given twice", ErrName)
	ErrTooManyNames = fmt.Errorf("%w: too many names", ErrName)
	ErrDuration     = errors.New("quorumlock: bad duration")
	ErrReason       = errors.New("quorumlock: an administrative action needs an operator name and a reason")
	ErrValue        = errors.New("quorumlock: bad value")
	ErrNilContext   = errors.New("quorumlock: nil context")
	ErrUpgrade      = fmt.Errorf("%w: a shared hold cannot become exclusive, since two holders that both tried would deadlock: "+
		"release the lock, and then acquire it exclusively", ErrMode)
)
