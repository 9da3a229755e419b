// Package upgradetest tests the working tree against processes of the earlier releases. It opens what each
// of them has stored. Only the last release also runs beside the working tree, in rolling updates and as a client.
//
// It builds each release from the git history, so it needs git, tar and a full clone. The sources
// are kept under quorumlock/releases in the user's cache directory. From the repository's root:
//
//	go test -count=1 ./tests/upgradetest
package upgradetest
