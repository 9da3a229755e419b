// Package backup writes, inspects and restores backups. Their format is in package wire.
package backup
