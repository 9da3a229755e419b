package errs

// The parts of the message with which a handshake refuses a process that is too old. Both ends show that message.
const (
	// OlderRelease follows the name of that process.
	OlderRelease = "runs a release before d59d7776, which the new version refuses"
	// UpgradeStep is what the operator must do.
	UpgradeStep = "update all processes to d59d7776 first, or stop them all before you start the new version"
)
