package app_test

import (
	"bytes"
	"fmt"
	"log"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// vars are variables, without QUORUMLOCK_.
type vars map[string]string

// fromEnv reads the variables of replica 2 of 2, with some changed.
func fromEnv(changes vars) (quorumlock.Options, error) {
	env := vars{"MEMBERS": "1=app-1:7000,2=app-2:7000", "ADDRESS": "app-2:7000", "DIR": "/data", "LISTEN": ":7000", "ZONE": "b"}
	maps.Copy(env, changes)
	return app.FromEnv(func(name string) string { return env[strings.TrimPrefix(name, "QUORUMLOCK_")] })
}

// captureLog collects what slog.Default gets until the test ends.
func captureLog(t *testing.T) *bytes.Buffer {
	var b bytes.Buffer
	before := log.Writer()
	log.SetOutput(&b)
	t.Cleanup(func() { log.SetOutput(before) })
	return &b
}

// newHome gives the test an empty home directory, which it returns, and an empty working directory.
func newHome(t *testing.T) string {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("USERPROFILE", home)
	t.Chdir(t.TempDir())
	return home
}

// alone returns the options of a cluster of one replica.
func alone(address, dir string) quorumlock.Options {
	return quorumlock.Options{ReplicaID: 1, Address: address, Members: map[uint64]string{1: address}, Dir: dir}
}

// lockOnce runs a replica for one lock, and returns its token and how often the replica has started.
func lockOnce(t *testing.T, o quorumlock.Options) (fencing.Token, uint64) {
	o.ElectionTimeout = quorumlock.Dev().ElectionTimeout
	node := openInBubble(t, o)
	require.NoError(t, node.Ready(t.Context()))
	h, err := node.Acquire(t.Context(), "invoice")
	require.NoError(t, err)
	require.NoError(t, h.Release(t.Context()))
	starts := node.Status().Epoch
	require.NoError(t, node.Close())
	return h.Token(), starts
}

func TestFromEnvAsTyped(t *testing.T) {
	want, err := fromEnv(nil)
	require.NoError(t, err)
	for name, values := range map[string][]string{
		"MEMBERS": {
			"1 = app-1:7000, 2 = app-2:7000", "1 =app-1:7000 2=\tapp-2:7000", "1=app-1:7000,\r\n2=app-2:7000,\r\n", `"1=app-1:7000,2=app-2:7000"`,
			`'1 = app-1:7000', '2 = app-2:7000'`, `1="app-1:7000",2="app-2:7000"`, `"1"="app-1:7000","2"="app-2:7000"`, "\uFEFF1=app-1:7000,2=app-2:7000",
		},
		"ADDRESS": {" app-2:7000\r", `"app-2:7000"`, "app-2:7000,", "APP-2:7000", "“app-2:7000”"},
		"LISTEN":  {`":7000"`, ":7000,\r"},
		"DIR":     {`"/data"`, "'/data'\r"},
		"ZONE":    {`"b"`},
		"JOIN":    {`""`, ","},
		"DEV":     {"no", "Off", `"0"`, `""`},
		"TLS_KEY": {`""`},
	} {
		for _, value := range values {
			got, err := fromEnv(vars{name: value})
			require.NoError(t, err, "%s=%q", name, value)
			require.Equal(t, want, got, "%s=%q", name, value)
		}
	}
	for _, on := range []string{"yes", "ON", `"true"`, "1\r"} {
		o, err := fromEnv(vars{"DEV": on, "ADDRESS": ""})
		require.NoError(t, err)
		require.Equal(t, map[uint64]string{1: o.Address}, o.Members)
	}
	o, err := fromEnv(vars{"JOIN": "3 = App-2:7000", "DIR": t.TempDir()})
	require.NoError(t, err)
	require.Equal(t, uint64(3), o.ReplicaID)
	require.Equal(t, map[uint64]string{1: "app-1:7000"}, o.Contacts, "its predecessor is no contact")
}

func TestFromEnvSetsPeers(t *testing.T) {
	log := captureLog(t)
	want := quorumlock.Options{Peers: []string{"app-1:7000", "app-2:7000"}, Address: "app-2:7000", Dir: "/data", Listen: ":7000", Zone: "b"}
	for _, list := range []string{
		"app-1:7000,app-2:7000", "app-1:7000 app-2:7000", "app-1:7000,\r\n\tapp-2:7000,\r\n", `"app-1:7000, app-2:7000"`,
		`'app-1:7000', 'app-2:7000'`, `"app-1:7000","app-2:7000"`, "\uFEFFapp-1:7000,app-2:7000",
	} {
		got, err := fromEnv(vars{"PEERS": list, "ADDRESS": "APP-2:7000", "MEMBERS": `""`, "JOIN": ","})
		require.NoError(t, err, "%q", list)
		require.Equal(t, want, got, "%q", list)
	}
	require.Empty(t, log.String())
}

func TestFromEnvSetsJoinBesidePeers(t *testing.T) {
	for value, want := range map[string]bool{"true": true, "1": true, `"Yes"`: true, "false": false, "": false} {
		o, err := fromEnv(vars{"PEERS": "app-1:7000,app-2:7000", "MEMBERS": "", "JOIN": value, "RESTORE": "/backup"})
		require.NoError(t, err, value)
		require.Len(t, o.Peers, 2)
		require.Equal(t, want, o.Join, value)
		require.Equal(t, want, o.Restore == "", value)
	}
}

// Earlier releases ignored QUORUMLOCK_PEERS, whatever it held.
func TestFromEnvPrefersIDsToPeers(t *testing.T) {
	for _, env := range []vars{{}, {"MEMBERS": "", "JOIN": "3=app-2:7000"}} {
		log := captureLog(t)
		want, err := fromEnv(env)
		require.NoError(t, err)
		require.Empty(t, log.String())
		env["PEERS"] = "1=secret"
		got, err := fromEnv(env)
		require.NoError(t, err)
		require.Equal(t, want, got)
		require.Contains(t, log.String(), "QUORUMLOCK_PEERS is ignored")
		require.NotContains(t, log.String(), "secret")
	}
}

func TestFromEnvSetsRestore(t *testing.T) {
	backup := filepath.Join(newHome(t), "ql.backup")
	for _, c := range []struct {
		env  vars
		want string
	}{
		{vars{}, backup},
		{vars{"MEMBERS": "", "PEERS": "app-1:7000,app-2:7000"}, backup},
		{vars{"JOIN": "3=app-1:7000"}, backup},
		{vars{"JOIN": "3=app-2:7000"}, ""},
	} {
		c.env["RESTORE"] = `"~/ql.backup"`
		o, err := fromEnv(c.env)
		require.NoError(t, err)
		require.Equal(t, c.want, o.Restore, "%q", c.env)
	}
}

func TestFromEnvSaysWhatIsWrong(t *testing.T) {
	newHome(t)
	for _, c := range []struct {
		changes vars
		says    string
	}{
		{vars{"MEMBERS": "0=app-2:7000,1=app-1:7000"}, `QUORUMLOCK_MEMBERS: "0=app-2:7000" has the id 0: ids begin at 1, as in 1=`},
		{vars{"MEMBERS": "0=app-1:7000,1=app-2:7000"}, "ids begin at 1"},
		{vars{"JOIN": "0=app-2:7000"}, `QUORUMLOCK_JOIN: "0=app-2:7000" has the id 0`},
		{vars{"MEMBERS": "1= 2=app-2:7000"}, "not an id=address pair"},
		{vars{"MEMBERS": "1=app-1:7000;2=app-2:7000"}, "not an id=address pair"},
		{vars{"MEMBERS": "app-1:7000,app-2:7000"}, "A list without ids belongs in QUORUMLOCK_PEERS"},
		{vars{"MEMBERS": ""}, "QUORUMLOCK_PEERS is not set"},
		{vars{"ADDRESS": ""}, "QUORUMLOCK_ADDRESS, QUORUMLOCK_PEERS and QUORUMLOCK_DIR"},
		{vars{"MEMBERS": "", "PEERS": "1=app-1:7000,2=app-2:7000"}, `QUORUMLOCK_PEERS: "1=app-1:7000" is not an address such as app-1:7000: leave out the ids`},
		{vars{"MEMBERS": "", "PEERS": "app-2:7000, 1 = app-1:7000"}, `"1=app-1:7000" is not an address`},
		{vars{"MEMBERS": "", "PEERS": "app-1:7000,app-3:7000"}, `QUORUMLOCK_ADDRESS "app-2:7000" is not in QUORUMLOCK_PEERS`},
		{vars{"MEMBERS": "", "PEERS": "app-1:7000;app-2:7000"}, "separated by commas or white space"},
		{vars{"RESTORE": "$HOME/ql.backup"}, "QUORUMLOCK_RESTORE: it has a stray quote, or a ~user or variable"},
		{vars{"DIR": `""`}, "QUORUMLOCK_DIR is not set"},
		{vars{"DIR": `"/data`}, "stray quote"},
		{vars{"DIR": `/data"`}, "stray quote"},
		{vars{"DIR": "~anna/ql"}, "QUORUMLOCK_DIR: it has a stray quote, or a ~user"},
		{vars{"DIR": "$HOME/ql"}, "give an absolute path"},
		{vars{"TLS_CERT": "tls.crt"}, "set QUORUMLOCK_TLS_KEY and QUORUMLOCK_TLS_CA too"},
		{vars{"TLS_KEY": "tls.key", "TLS_CA": "ca.crt"}, "set QUORUMLOCK_TLS_CERT too"},
		{vars{"TLS_CERT": "tls.crt", "DEV": "1", "ADDRESS": ""}, "set QUORUMLOCK_TLS_KEY"},
		{vars{"TLS_KEY": "\"-----BEGIN PRIVATE KEY-----\nsecret"}, "QUORUMLOCK_TLS_KEY: it has a stray quote"},
	} {
		_, err := fromEnv(c.changes)
		require.ErrorIs(t, err, quorumlock.ErrOptions, "%q", c.changes)
		require.ErrorContains(t, err, c.says)
		require.NotContains(t, err.Error(), "secret")
	}
}

func TestFromEnvExpandsHome(t *testing.T) {
	home := newHome(t)
	require.NoError(t, os.MkdirAll("~/ql", 0o700)) // empty, so nothing is abandoned
	for value, want := range map[string]string{"~/ql": filepath.Join(home, "ql"), `"~/my ql"`: filepath.Join(home, "my ql"), "./~/ql": "./~/ql"} {
		o, err := fromEnv(vars{"DIR": value})
		require.NoError(t, err)
		require.Equal(t, want, o.Dir)
	}
	t.Setenv("HOME", "")
	t.Setenv("USERPROFILE", "")
	_, err := fromEnv(vars{"DIR": "~/ql"})
	require.ErrorContains(t, err, "the home directory is unknown")
}

// Release cee3eef passed these values to Open as they are. The replica that it made continues.
func TestFromEnvKeepsAnExistingReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dirs := []string{"~/ql", "$HOME/ql", "'ql'"}
		if runtime.GOOS != "windows" {
			dirs = append(dirs, `"/ql"`)
		}
		for _, dir := range dirs {
			newHome(t)
			log := captureLog(t)
			port := ":7000"
			released := alone("LocalHost"+port, dir)
			released.Cluster, released.Host = `"prod"`, `'machine'`
			before, _ := lockOnce(t, released)

			o, err := fromEnv(vars{
				"MEMBERS": "1=LocalHost" + port, "ADDRESS": "LocalHost" + port, "JOIN": "2=localhost" + port, "LISTEN": "", "ZONE": "",
				"DIR": dir, "CLUSTER": released.Cluster, "HOST": released.Host,
			})
			require.NoError(t, err)
			require.Equal(t, released, o)
			after, starts := lockOnce(t, o)
			require.Greater(t, after, before)
			require.Equal(t, uint64(2), starts)
			for _, warning := range []string{"QUORUMLOCK_DIR is taken literally", "quotes in QUORUMLOCK_CLUSTER", "quotes in QUORUMLOCK_HOST"} {
				require.Contains(t, log.String(), warning)
			}
		}
	})
}

func TestFromEnvDoesNotChooseBetweenTwoReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		home, address := newHome(t), "127.0.0.1:7000"
		lockOnce(t, alone(address, "~/ql"))
		require.NoError(t, os.MkdirAll(filepath.Join(home, "ql", "lost+found"), 0o700))
		o, err := fromEnv(vars{"DIR": "~/ql"})
		require.NoError(t, err)
		require.Equal(t, "~/ql", o.Dir, "an unused volume is no replica")

		lockOnce(t, alone(address, filepath.Join(home, "ql")))
		_, err = fromEnv(vars{"DIR": "~/ql"})
		require.ErrorContains(t, err, "QUORUMLOCK_DIR is ambiguous")
	})
}

// The files are as Windows saves them, and the authority that counts is the second of a concatenated bundle.
func TestFromEnvSetsTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		home, address := newHome(t), "127.0.0.1:7000"
		former, err := testca.New("former")
		require.NoError(t, err)
		ca, err := testca.New("authority")
		require.NoError(t, err)
		cert, key, err := ca.Sign(testca.Hosts("127.0.0.1"))
		require.NoError(t, err)
		saved := func(pem []byte) []byte { return []byte("\uFEFF" + strings.ReplaceAll(string(pem), "\n", "\r\n")) }
		require.NoError(t, testca.Write(home, saved(cert), saved(key), append(saved(former.PEM), saved(ca.PEM)...)))
		files := quorumlock.TLSFiles{Cert: filepath.Join(home, testca.Cert), Key: filepath.Join(home, testca.Key), CA: filepath.Join(home, testca.CA)}

		o, err := fromEnv(vars{
			"MEMBERS": "1=" + address, "ADDRESS": address, "LISTEN": "", "DIR": "ql",
			"TLS_CERT": files.Cert + "\r", "TLS_KEY": `"` + files.Key + `"`, "TLS_CA": "~/" + testca.CA,
		})
		require.NoError(t, err)
		require.Equal(t, &files, o.TLS)
		lockOnce(t, o)
	})
}

func TestFromEnvWarnsOfUnknownNames(t *testing.T) {
	unknown := []string{"QUORUMLOCK_TLS_CRT", "QUORUMLOCK_MEMBER", "QUORUMLOCK_RAFT_PORT", "QUORUMLOCK_DIR ", "\uFEFFQUORUMLOCK_DIR", "QUORUMLOCK_Replicas"}
	for _, name := range unknown {
		t.Setenv(name, "secret")
	}
	for _, name := range []string{"URL", "HEADER", "TOKEN", "NAME", "ZONE", "PEERS", "RESTORE"} {
		t.Setenv("QUORUMLOCK_"+name, "secret")
	}
	t.Setenv("QUORUMLOCK_ADDRESS", "app-1:7000")
	t.Setenv("QUORUMLOCK_PEERS", "app-1:7000,app-2:7000")
	t.Setenv("QUORUMLOCK_DIR", "/data")
	log := captureLog(t)
	_, err := fromEnv(nil)
	require.NoError(t, err)
	require.Empty(t, log.String(), "these options do not come from the process's environment")

	_, err = app.FromEnv(os.Getenv)
	require.NoError(t, err)
	for _, name := range unknown {
		require.Contains(t, log.String(), fmt.Sprintf("%q", name))
	}
	require.NotRegexp(t, `"QUORUMLOCK_(URL|HEADER|TOKEN|NAME|ZONE|PEERS|RESTORE|ADDRESS|DIR)"`, log.String())
	require.Equal(t, 1, strings.Count(log.String(), "WARN"), log.String())
	require.NotContains(t, log.String(), "secret")
}

// Options that FromEnv returns are consistent, and have only addresses that the variables contain.
func FuzzFromEnv(f *testing.F) {
	f.Add("1=a:1,2=b:1", "", "b:1", "data", "")
	f.Add("\uFEFF\"1 = A:1, 2 = b:1,\"\r", "3='a:1' 4=c:1", "“a:1”,", `"~/ql"`, "no")
	f.Add("0=a:1,1= 2=b:1", "18446744073709551616=a:1", "a:1", "'$HOME", `""`)
	f.Add("1=[FE80::1%en0]:1", "=", "[fe80::1%en0]:1", "~", "\xff")
	f.Fuzz(func(t *testing.T, members, join, address, dir, dev string) {
		o, err := fromEnv(vars{"MEMBERS": members, "JOIN": join, "ADDRESS": address, "DIR": dir, "DEV": dev})
		if err != nil {
			require.ErrorIs(t, err, quorumlock.ErrOptions)
			return
		}
		require.NotZero(t, o.ReplicaID)
		require.NotEmpty(t, o.Dir)
		if o.ElectionTimeout != 0 { // only Dev sets it
			require.NotEmpty(t, dev)
			return
		}
		if strings.Contains(members+join, "[") { // JSON may spell an address with escapes
			members, join = members+typed.UnwrapList(members), join+typed.UnwrapList(join)
		}
		others := o.Members
		if o.Join {
			require.Empty(t, o.Members)
			require.Contains(t, join, o.Address)
			others = o.Contacts
		} else {
			require.Equal(t, o.Address, o.Members[o.ReplicaID])
		}
		for id, other := range others {
			require.NotZero(t, id)
			require.NotEmpty(t, other)
			require.Contains(t, members, other)
			require.False(t, o.Join && strings.EqualFold(other, o.Address), "it is its own contact")
		}
	})
}
