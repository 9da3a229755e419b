package remote

import (
	"context"
	"io"
	"net"
	"net/http"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
)

// HandlerOptions say what clients may do. The zero value allows everything.
type HandlerOptions struct {
	// Authorize decides whether a client may do something. If it returns an error, the client's call fails with one
	// that matches quorumlock.ErrDenied and has the same text. Nothing else of the client ends.
	//
	// ctx has the values of the client's request, so it brings what your middleware has put there. Authorize is
	// called from several goroutines at once, and may call the node. Default: everything is allowed.
	Authorize func(ctx context.Context, a Access) error
	// MaxClients is how many clients may be linked to this replica at once. Others are sent to other replicas: first those
	// of the name, or without certificates the host, that has most. As many sessions of processes in other languages may be open
	// that were opened through this replica. One name or host gets at most half of these. A client that uses the fast tier also
	// connects to the other replicas, which does not count. Default: 16384.
	MaxClients int
	// Quotas limit what the clients of one name, or without certificates of one host, may acquire through this replica: all
	// of them together, or with PerSession each client by itself. A process in another language counts with all that its session
	// has, once it has acquired something through this replica. Beyond that, Acquire returns a *quorumlock.QuotaError to
	// the client. Default: none.
	Quotas []quorumlock.Quota
}

// An Access is what a client wants to do.
type Access struct {
	// Client is the NAME in the URI quorumlock://CLUSTER/client/NAME of the client's certificate. It is empty if the
	// server has not verified a certificate (see docs/OPERATIONS.md#tls), or if that names no client.
	Client string
	Verb   Verb
	Name   string // the lock, the prefix of a list, or the job of a claim
}

// A Verb is a kind of access. What a client does with its own holds needs none.
type Verb string

const (
	VerbConnect  Verb = link.VerbConnect  // begin to use this replica; Name is empty
	VerbAcquire  Verb = link.VerbAcquire  // acquire a lock, or try to; for several names, once for each
	VerbDescribe Verb = link.VerbDescribe // see who holds a lock and who waits for it
	VerbList     Verb = link.VerbList     // the same for all locks or jobs whose names begin with Name, once or for as long as it watches; with an empty Name also for sessions, clients and members
	VerbClaim    Verb = link.VerbClaim    // claim a tick of a job
	VerbManage   Verb = link.VerbManage   // ask the holders of a lock to yield it, change its number of permits, or forget a job
)

// NewHandler returns a handler that serves clients through a replica. It is all that a server of clients needs:
//
//	server := &http.Server{Addr: ":7100", Handler: remote.NewHandler(node, remote.HandlerOptions{}), Protocols: remote.Protocols()}
//
// On a mux of your own, give it a path: mux.Handle("/locks/", http.StripPrefix("/locks", handler)). Clients then
// have that path in their URLs.
//
// Links end with the node, and not with the server. Whoever can reach the handler can do what Authorize allows, so put it behind TLS with client
// certificates, or in a network that only the clients can reach.
//
// A request fails if its body stalls for the server's ReadTimeout, or for 15 seconds without one. Neither ReadTimeout nor
// WriteTimeout ends a call that waits. Set ReadHeaderTimeout too: the handler cannot bound a header that stalls.
//
// NewHandler panics if Quotas are invalid.
func NewHandler(node *quorumlock.Node, o HandlerOptions) http.Handler {
	if o.MaxClients <= 0 {
		o.MaxClients = 1 << 14
	}
	if err := link.CheckQuotas(o.Quotas); err != nil {
		panic(err)
	}
	h := &handler{node: node, options: o, mux: http.NewServeMux()}
	h.mux.HandleFunc("GET "+path, h.serveLink)
	h.mount(h.mux)
	return guardWaits(h)
}

type handler struct {
	node    *quorumlock.Node
	options HandlerOptions
	mux     *http.ServeMux
	memory  memoryLimit
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	limited, finish := limitBody(w, r, &h.memory)
	defer finish()
	h.mux.ServeHTTP(w, limited)
	r.Pattern = limited.Pattern // middleware labels its metrics and spans with it
}

// caller returns who has sent a request, and refuses a certificate that cannot be understood.
func (h *handler) caller(w http.ResponseWriter, r *http.Request) *link.Caller {
	name, err := link.NameOf(link.Cluster(h.node), r.TLS)
	if err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return nil
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	c := &link.Caller{Name: name, Host: host, MaxClients: h.options.MaxClients, Quotas: h.options.Quotas}
	if authorize := h.options.Authorize; authorize != nil {
		c.Authorize = func(ctx context.Context, verb, name string) error {
			return authorize(ctx, Access{Client: c.Name, Verb: Verb(verb), Name: name})
		}
	}
	return c
}

// serveLink takes the connection over from the server, as a WebSocket does, and serves a client of package remote until
// its link ends. A replica may have thousands of them: what the server keeps for a request is freed at once.
func (h *handler) serveLink(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Upgrade") != protocol {
		http.Error(w, "a link needs HTTP/1.1 and the header Upgrade: "+protocol, http.StatusUpgradeRequired)
		return
	}
	caller := h.caller(w, r)
	if caller == nil {
		return
	}
	conn, _, err := http.NewResponseController(w).Hijack() // nothing was read ahead: the client waits for the answer
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	const answer = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + protocol + "\r\n\r\n"
	if _, err := io.WriteString(conn, answer); err != nil {
		_ = conn.Close()
		return
	}
	ctx, node := context.WithoutCancel(r.Context()), h.node
	go link.Serve(ctx, node, caller, newStream(conn, maxRequest)) // the node's log says what is worth it
}

// Protocols returns what a server of clients speaks: HTTP/1.1, and HTTP/2 with and without TLS. It is for
// http.Server.Protocols.
func Protocols() *http.Protocols {
	p := new(http.Protocols)
	p.SetHTTP1(true)
	p.SetHTTP2(true)
	p.SetUnencryptedHTTP2(true)
	return p
}
