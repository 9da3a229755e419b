package discovery_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// hasOwnMounts reports whether the test runs in a mount namespace of its own. If not, it runs the test in one.
func hasOwnMounts(t *testing.T) bool {
	const isChild = "QUORUMLOCK_TEST_OWN_MOUNTS"
	if os.Getenv(isChild) != "" {
		return true
	}
	child := exec.CommandContext(testenv.Within(t, 5*time.Minute), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), isChild+"=1")
	child.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWNS | syscall.CLONE_NEWUSER,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
	output, err := child.CombinedOutput()
	if errors.Is(err, fs.ErrPermission) {
		t.Skip("this user may not have namespaces of its own")
	}
	require.NoError(t, err, "%s", output)
	if bytes.Contains(output, []byte("--- SKIP")) {
		t.Skipf("%s", output)
	}
	return false
}

// A room is what a volume has left, in pages and in files.
type room struct{ pages, files uint64 }

var plenty = room{pages: 1 << 14, files: 1000}

// podVolumes gives each pod of a deployment a tmpfs, for its Dir or its temporary directory.
type podVolumes struct {
	*testcluster.Cluster
	paths map[string]string // by pod
}

func newPodVolumes(t *testing.T, pods int, hasDir, staysListed bool) podVolumes {
	v := podVolumes{paths: make(map[string]string)}
	parent := t.TempDir()
	t.Cleanup(func() {
		for _, path := range v.paths {
			require.NoError(t, syscall.Unmount(path, syscall.MNT_DETACH))
		}
	})
	v.Cluster = testcluster.New(t, testcluster.Discover(pods), func(o *quorumlock.Options) {
		path := filepath.Join(parent, o.Owner)
		require.NoError(t, os.Mkdir(path, 0o700))
		if err := syscall.Mount("none", path, "tmpfs", 0, "size=64m,nr_inodes=1000"); err != nil {
			t.Skip("cannot mount a tmpfs: ", err)
		}
		v.paths[o.Owner] = path
		o.StaysListed = staysListed
		o.Host = o.Owner // the engine then rewrites one more file
		o.Dir = ""
		if hasDir {
			o.Dir = path
		}
	})
	v.Configure = func(o *quorumlock.Options) { t.Setenv("TMPDIR", v.paths[o.Owner]) }
	v.Up()
	time.Sleep(time.Minute) // the pods are proven, and every cache has listed them
	return v
}

// leave resizes the volumes of pods.
func (v podVolumes) leave(r room, pods ...*testcluster.Node) {
	for _, pod := range pods {
		var stat syscall.Statfs_t
		require.NoError(v.T, syscall.Statfs(v.paths[pod.Name], &stat))
		limits := fmt.Sprintf("nr_blocks=%d,nr_inodes=%d", stat.Blocks-stat.Bfree+r.pages, stat.Files-stat.Ffree+r.files)
		require.NoError(v.T, syscall.Mount("", v.paths[pod.Name], "", syscall.MS_REMOUNT, limits))
	}
}

// kill crashes pods, and hides their temporary directories from Close.
func (v podVolumes) kill(pods ...*testcluster.Node) {
	for _, pod := range pods {
		pod.Host.Crash()
	}
	for _, pod := range pods {
		synctest.Wait()
		dirs, err := filepath.Glob(filepath.Join(v.paths[pod.Name], "quorumlock-instance-*"))
		require.NoError(v.T, err)
		for _, dir := range dirs {
			require.NoError(v.T, os.Rename(dir, dir+".hidden"))
		}
		v.Crash(pod)
		for _, dir := range dirs {
			require.NoError(v.T, os.Rename(dir+".hidden", dir))
		}
	}
}

// identity returns what changes if any pod gives its replica up.
func (v podVolumes) identity() string {
	v.AwaitHealthy(time.Minute)
	status := v.Nodes[0].Status()
	return fmt.Sprint(status.ClusterID, status.Voters)
}

func TestRestartResumesOnceTheVolumeHasSpace(t *testing.T) {
	testenv.SkipSlow(t)
	if !hasOwnMounts(t) {
		return
	}
	// Each room lets a start get to another write. A new segment of the log has 512 KiB.
	segment := uint64(512 << 10 / os.Getpagesize())
	rooms := []room{{0, 0}, {0, plenty.files}, {1, plenty.files}, {2, plenty.files}, {segment, plenty.files}, {segment + 1, plenty.files},
		{plenty.pages, 0}, {plenty.pages, 1}, {plenty.pages, 2}}
	for _, tt := range []struct {
		pods, restarted     int
		hasDir, staysListed bool
		gap                 time.Duration
	}{
		{pods: 1, restarted: 1, gap: time.Second},
		{pods: 1, restarted: 1, hasDir: true, staysListed: true, gap: 20 * time.Second},
		{pods: 2, restarted: 2, gap: time.Second},
		{pods: 3, restarted: 1, staysListed: true, gap: time.Second},
		{pods: 3, restarted: 1, hasDir: true, gap: time.Second},
		{pods: 3, restarted: 3, gap: 6 * time.Second}, // the gap is no longer short when the space returns
		{pods: 3, restarted: 3, staysListed: true, gap: 20 * time.Second},
		{pods: 3, restarted: 3, hasDir: true, staysListed: true, gap: 20 * time.Second},
	} {
		t.Run(fmt.Sprintf("%+v", tt), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v := newPodVolumes(t, tt.pods, tt.hasDir, tt.staysListed)
				pods := v.Nodes[:tt.restarted]
				before := v.identity()
				for _, r := range rooms {
					v.kill(pods...)
					v.leave(r, pods...)
					time.Sleep(tt.gap)
					v.Start(pods...)
					time.Sleep(2 * time.Second)
					v.leave(plenty, pods...)
					time.Sleep(5 * time.Second)
					require.Equal(t, before, v.identity(), "with %+v", r)
					pods[0].RequireLocks(time.Second)
				}
			})
		})
	}
}

// A full volume may be the reason why a program crashes.
func TestReplicaOutlastsSeveralProcessesOnAFullVolume(t *testing.T) {
	testenv.SkipSlow(t)
	if !hasOwnMounts(t) {
		return
	}
	for _, hasDir := range []bool{false, true} {
		for _, r := range []room{{0, 0}, {0, plenty.files}, {2, plenty.files}} {
			t.Run(fmt.Sprintf("Dir %v, %+v", hasDir, r), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					v := newPodVolumes(t, 1, hasDir, true /* staysListed */)
					pod := v.Nodes[0]
					before := v.identity()
					synctest.Wait()
					v.leave(r, pod)
					for range 6 {
						time.Sleep(1900 * time.Millisecond)
						v.kill(pod)
						pod.Start()
					}
					v.leave(plenty, pod)
					require.Equal(t, before, v.identity())
				})
			})
		}
	}
}

// A new replica frees the space of the old one. Here, the old one lacks the space for another segment.
func TestVolumeThatStaysFullBlocksNothing(t *testing.T) {
	testenv.SkipSlow(t)
	if !hasOwnMounts(t) {
		return
	}
	const rejoin = 7 * time.Second // the backoff after a failed replica, and a margin
	const bootstrap = rejoin + 10*time.Second
	const collision = 3 * time.Second // two founders whose backoffs end at the same instant refuse each other once
	for _, tt := range []struct {
		pods, full int
		limit      time.Duration
	}{{1, 1, bootstrap}, {3, 1, rejoin}, {3, 2, bootstrap}, {3, 3, bootstrap + collision}} {
		t.Run(fmt.Sprintf("%+v", tt), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				v := newPodVolumes(t, tt.pods, false /* hasDir */, true /* staysListed */)
				pods := v.Nodes[:tt.full]
				before := v.identity()
				v.kill(pods...)
				v.leave(room{pages: 32, files: plenty.files}, pods...)
				began := time.Now()
				v.Start(pods...)
				pods[0].Hold("name")
				require.NotEqual(t, before, v.identity())
				require.Less(t, time.Since(began), tt.limit)
			})
		})
	}
}
