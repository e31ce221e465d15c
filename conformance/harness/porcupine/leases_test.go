package main

import (
	"testing"

	"github.com/anishathalye/porcupine"
)

func TestWhenALeaseExists(t *testing.T) {
	call := func(kind string, call, back int64, exists bool) operation {
		return operation{Call: call, Return: back, Ask: ask{Kind: kind, Lease: 7},
			Told: answer{Known: back > 0, Succeeded: exists}}
	}
	grant, revoke, silent := call("grant", 1, 2, true), call("revoke", 5, 6, true), call("revoke", 5, 0, false)
	alive, gone := call("renew", 9, 10, true), call("renew", 7, 8, false)
	other := revoke
	other.Ask.Lease = 8
	leased := write(3, 4, "a", 2)
	leased.Ask.Puts[0].Lease = 7
	remove := operation{Call: 5, Ask: ask{Kind: "write", Deletes: []string{"k"}}}
	deleted := []deletion{{Revision: 3, Keys: []string{"k"}, Lease: 7}}
	for name, one := range map[string]struct {
		good       bool
		operations []operation
		deletions  []deletion
	}{
		"renewed after another's revocation": {true, []operation{grant, other, alive}, nil},
		"missing after its grant":            {false, []operation{grant, gone}, nil},
		"missing after its revocation":       {true, []operation{grant, revoke, gone}, nil},
		"renewed after its revocation":       {false, []operation{grant, revoke, alive}, nil},
		"a TTL after its revocation":         {false, []operation{grant, revoke, call("timetolive", 7, 8, true)}, nil},
		"a renewal without an answer":        {true, []operation{grant, call("renew", 7, 0, false)}, nil},
		"a grant that comes late":            {true, []operation{call("grant", 1, 0, false), gone, alive}, nil},
		"no answer, and it was revoked":      {true, []operation{grant, silent, gone}, nil},
		"no answer, and it was not":          {true, []operation{grant, silent, alive}, nil},
		"no answer, missing, then back":      {false, []operation{grant, silent, gone, alive}, nil},
		"renewed after it took its key":      {false, []operation{grant, leased, silent, read(7, 8, 3), alive}, deleted},
		"a delete may have taken the key":    {true, []operation{grant, leased, silent, remove, read(7, 8, 3), alive}, deleted},
	} {
		want := porcupine.Illegal
		if one.good {
			want = porcupine.Ok
		}
		if got := verdict(history{Operations: one.operations, Deletions: one.deletions}); got != want {
			t.Errorf("%s: %s, not %s", name, got, want)
		}
	}
}
