// Package upgradetest tests the working tree against processes of the earlier releases: their
// directories, their backups, their clients, and rolling upgrades.
//
// It builds each release from the git history, so it needs git, tar and a full clone. The sources
// are kept under quorumlock/releases in the user's cache directory. From the repository's root:
//
//	go test -count=1 ./tests/upgradetest
package upgradetest
