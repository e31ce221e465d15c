package main

import (
	"maps"
	"slices"

	"github.com/anishathalye/porcupine"
)

// concernsKeys reports whether a request reads or changes keys.
func (asked ask) concernsKeys() bool {
	return asked.Kind == "read" || asked.Kind == "write" || asked.Kind == "revoke"
}

// leaseHistories returns the operations of each lease. A grant or revocation without a response may
// leave no trace in the store's history, so it can't be settled, and stays open for ever. Checking
// each lease on its own keeps the search small nevertheless.
func leaseHistories(recorded history) [][]porcupine.Operation {
	seen := revocationsSeen(recorded)
	byLease := make(map[int64][]porcupine.Operation)
	for number, one := range recorded.Operations {
		changes := one.Ask.Kind == "grant" || one.Ask.Kind == "revoke"
		if one.Ask.Lease == 0 || !(changes || one.Told.Known) {
			continue
		}
		if !one.Told.Known {
			one.Return = never
		}
		if at, there := seen[number]; there {
			one.Return = min(one.Return, at)
		}
		byLease[one.Ask.Lease] = append(byLease[one.Ask.Lease], one.forPorcupine())
	}
	var histories [][]porcupine.Operation
	for _, lease := range slices.Sorted(maps.Keys(byLease)) {
		histories = append(histories, byLease[lease])
	}
	return histories
}

// revocationsSeen ties leases to their keys. If only a revocation can explain a deletion, the lease
// is gone once a client has seen that revision. The result has these times, by number of the
// operation.
func revocationsSeen(recorded history) map[int]int64 {
	seen := make(map[int]int64)
	for _, gone := range recorded.Deletions {
		causes := candidates(recorded, gone)
		if len(causes) == 1 && recorded.Operations[causes[0]].Ask.Kind == "revoke" {
			seen[causes[0]] = firstSeen(recorded, gone.Revision, -1)
		}
	}
	return seen
}
