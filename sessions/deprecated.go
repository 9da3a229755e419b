package sessions

// Judge is the former name of Monitor.
//
// Deprecated: Use [Monitor].
type Judge = Monitor

// Judgement is the former name of Expiry.
//
// Deprecated: Use [Expiry].
type Judgement = Expiry

// Roll is the former name of Registry.
//
// Deprecated: Use [Registry].
type Roll = Registry

// Verdict is the former name of Admission.
//
// Deprecated: Use [Admission].
type Verdict = Admission
