package server

import "github.com/quorumlock/quorumlock/internal/pkg/proc"

// A move costs a client up to nine handshakes. If all clients of a busy replica moved at once, they would overload the next one.
// So a slow replica asks movesPerStep clients to move, moveStepsPerElection times in each election timeout.
const movesPerStep, moveStepsPerElection = 4, 10

// SetSlow records whether this replica's CPU or disk delays far exceed a peer's. If so, it asks its clients to switch replicas.
func (s *Server) SetSlow(slow bool) {
	if !slow {
		s.stopAskingToMove()
		return
	}
	s.Mu.Lock()
	if s.slowEnded != nil { // it is asking already
		s.Mu.Unlock()
		return
	}
	ended := make(chan struct{})
	s.slowEnded = ended
	s.Mu.Unlock()
	s.Go(func() {
		for s.askSomeToMove(ended) {
			if !s.Sleep(s.ElectionTimeout/moveStepsPerElection, ended) {
				return
			}
		}
	})
}

// stopAskingToMove also tells the clients that were asked that they may stay.
func (s *Server) stopAskingToMove() {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if s.slowEnded == nil {
		return
	}
	close(s.slowEnded)
	s.slowEnded = nil
	for _, cc := range s.conns {
		cc.setAskedToMoveLocked(false)
	}
}

// askSomeToMove asks the next few clients to move. It reports false if ended is closed.
func (s *Server) askSomeToMove(ended <-chan struct{}) bool {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if proc.IsClosed(ended) {
		return false
	}
	asked := 0
	for _, cc := range s.conns {
		if asked < movesPerStep && !cc.isAskedToMove {
			cc.setAskedToMoveLocked(true)
			asked++
		}
	}
	return true
}

// setAskedToMoveLocked tells the client of a change. The caller must hold srv.Mu.
func (cc *clientConn) setAskedToMoveLocked(isAsked bool) {
	if cc.isAskedToMove != isAsked {
		cc.isAskedToMove = isAsked
		cc.enqueueLocked(outboxItem{frame: cc.srv.groups[0].statusFrameLocked(cc)})
	}
}
