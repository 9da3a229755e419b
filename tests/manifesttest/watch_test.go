package manifesttest

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"sync"
	"testing"

	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
)

// A podWatch has the pods of all namespaces. If each parallel test polled for its own, the API server would take the processors.
type podWatch struct {
	mu      sync.Mutex
	pods    map[types.UID]core.Pod
	version string // of the last event
}

func watchPods(t *testing.T) *podWatch {
	w := &podWatch{pods: make(map[types.UID]core.Pod), version: "0"}
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	watching.Go(func() {
		err := w.follow(t.Context())
		for errors.Is(err, io.EOF) { // the server may end a watch at any time
			err = w.follow(t.Context())
		}
		if t.Context().Err() == nil {
			t.Error("the watch of the pods failed:", err)
		}
	})
	return w
}

func (w *podWatch) follow(ctx context.Context) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, apiProxy+"/api/v1/pods?watch=true&resourceVersion="+w.version, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	for events := json.NewDecoder(response.Body); ; {
		var e struct {
			Type   watch.EventType
			Object core.Pod
		}
		if err := events.Decode(&e); err != nil {
			return err
		}
		w.mu.Lock()
		w.pods[e.Object.UID], w.version = e.Object, e.Object.ResourceVersion
		if e.Type == watch.Deleted {
			delete(w.pods, e.Object.UID)
		}
		w.mu.Unlock()
	}
}

// list returns the pods of a namespace whose label "app" has a value, except those of Jobs.
func (w *podWatch) list(namespace, app string) (pods []core.Pod) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.pods {
		if p.Namespace == namespace && p.Labels["app"] == app && p.Labels[batch.JobNameLabel] == "" {
			pods = append(pods, p)
		}
	}
	return pods
}
