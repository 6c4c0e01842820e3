//go:build linux

package pods

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"slices"
	"sync"
	"time"
)

// object has the fields that all Kubernetes objects share. The types that embed it declare only what the tests read.
type object struct {
	Metadata metadata
}

type metadata struct {
	Name, Namespace, UID, ResourceVersion string
	Labels                                map[string]string
	DeletionTimestamp                     string
}

func (o object) meta() metadata { return o.Metadata }

type resource interface{ meta() metadata }

// A mirror is a copy of all objects of one kind that a watch keeps up to date, so that polling it costs the API
// server nothing. It also keeps the last state of deleted objects; a run creates only a few hundred.
type mirror[T resource] struct {
	mu      sync.Mutex
	objects []T             // in the order of creation
	deleted map[string]bool // by UID
}

// newMirror mirrors the collection at path. It calls changed for each new or changed object.
func newMirror[T resource](n *node, path string, changed func(T)) *mirror[T] {
	m := &mirror[T]{deleted: map[string]bool{}}
	go func() {
		version := ""
		for ; ; <-time.After(time.Second) {
			err := watch(n, path+"?watch=1&resourceVersion="+version, func(event string, o T) {
				version = o.meta().ResourceVersion
				m.update(o, event == "DELETED")
				if event != "DELETED" {
					changed(o)
				}
			})
			log.Printf("resuming the watch of %s: %v", path, err)
		}
	}()
	return m
}

func watch[T any](n *node, path string, handle func(event string, o T)) error {
	body, err := n.Open(context.Background(), http.MethodGet, path+"&timeoutSeconds=86400", "")
	if err != nil {
		return err
	}
	defer body.Close()
	events := json.NewDecoder(body)
	for {
		var event struct {
			Type   string
			Object json.RawMessage
		}
		if err := events.Decode(&event); err != nil {
			return err
		}
		if event.Type == "ERROR" {
			return fmt.Errorf("%s", event.Object)
		}
		var o T
		if err := json.Unmarshal(event.Object, &o); err != nil {
			return err
		}
		handle(event.Type, o)
	}
}

func (m *mirror[T]) update(o T, deleted bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.deleted[o.meta().UID] = deleted
	i := slices.IndexFunc(m.objects, func(old T) bool { return old.meta().UID == o.meta().UID })
	if i < 0 {
		m.objects = append(m.objects, o)
	} else {
		m.objects[i] = o
	}
}

// history returns all objects that a namespace has ever had.
func (m *mirror[T]) history(namespace string) []T {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(m.objects), func(o T) bool { return o.meta().Namespace != namespace })
}

// current returns the objects that a namespace has now, by name.
func (m *mirror[T]) current(namespace string) map[string]T {
	m.mu.Lock()
	defer m.mu.Unlock()
	objects := map[string]T{}
	for _, o := range m.objects {
		if o.meta().Namespace == namespace && !m.deleted[o.meta().UID] {
			objects[o.meta().Name] = o
		}
	}
	return objects
}
