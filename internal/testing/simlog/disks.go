package simlog

// A Disk is what the directory of a replica with a list of addresses has recorded.
type Disk struct {
	Replica  uint64 // 0 until it is admitted
	Storage  [16]byte
	Replaces []uint64
}

// Mount has a replica run on a disk and at an address from its next start on. Everybody learns that at once.
func (s *Sim) Mount(d Disk, address string) {
	s.Peers.note(func(p *peers) { p.disks[d.Replica], p.where[d.Replica] = d, address })
}

// disk returns the disk of a replica, which follows from its id unless one was mounted.
func (p *peers) disk(id uint64) Disk {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d, ok := p.disks[id]; ok {
		return d
	}
	return Disk{Replica: id, Storage: Storage(id)}
}
