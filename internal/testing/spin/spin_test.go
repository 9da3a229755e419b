// Package spin checks the Promela models in testdata with the model checker Spin.
// docs/TESTING.md says what they show.
package spin

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// spinVar demands the models, which are otherwise skipped where Spin or a C compiler is missing.
const spinVar = "QUORUMLOCK_TEST_SPIN"

// models gives, for each rule of each model, the promise that is broken without it.
var models = map[string]map[string]string{
	"numbered": {
		"repeat_finds_claim":     "honest_refusal",
		"repeat_keeps_place":     "arrival_order",
		"acquire_marks":          "at_most_once",
		"release_marks":          "no_leak",
		"bitmap":                 "honest_refusal",
		"below_window_is_ended":  "no_leak",
		"release_by_number":      "exclusion",
		"release_ignores_window": "no_leak",
		"timeout_spares_hold":    "exclusion",
		"keepalive_names_lost":   "told_of_force",
		"lost_until_released":    "told_of_force",
		"one_counter":            "exclusion",
		"release_unknown":        "no_leak",
		"release_ended":          "no_leak",
	},
	"identity": {
		"ids_are_compared":      "renewed_by_grantor",
		"restore_draws_id":      "stays_while_trusting",
		"unknown_secret_waits":  "stays_while_trusting",
		"number_is_higher":      "renewed_by_grantor",
		"new_number_ends_holds": "renewed_by_grantor",
		"trust_ends_first":      "stays_while_trusting",
		"own_answer_keeps":      "asks_home_first",
		"most_attempts_agree":   "ignores_stale_address",
		"parent_is_enough":      "follows_restored",
		"name_is_pinned":        "keeps_pin",
		"secret_is_new_abroad":  "renewed_by_grantor",
	},
	"bootstrap": {
		"all_answer":            "one_cluster",
		"all_confirm":           "one_cluster",
		"founder_has_confirmed": "one_storage_per_id",
		"majority_is_kept":      "one_cluster",
		"heard_is_final":        "remembers_cluster",
	},
	"founding": {
		"all_answer":            "one_cluster",
		"lists_agree":           "one_cluster",
		"shared_is_later":       "one_cluster",
		"answerer_is_listed":    "one_cluster",
		"reports_are_judged":    "one_cluster",
		"every_voter_counts":    "one_cluster",
		"answer_is_later":       "one_cluster",
		"age_is_of_voter":       "one_cluster",
		"age_is_from_listing":   "one_cluster",
		"member_is_listed":      "one_cluster",
		"order_is_of_voter":     "one_cluster",
		"refusal_is_no_proof":   "one_cluster",
		"needs_no_sighting":     "can_found",
		"all_accept":            "one_cluster",
		"report_is_compared":    "one_cluster",
		"accepting_stops":       "one_cluster",
		"earlier_is_reported":   "one_cluster",
		"later_is_reported":     "one_cluster",
		"founder_still_follows": "one_cluster",
		"never_runs_twice":      "one_cluster",
		"list_keeps_voters":     "one_cluster",
		"lists_meet":            "one_cluster",
		"answer_is_younger":     "one_cluster",
	},
	"resumption": {
		"accepting_erases":      "no_revival",
		"accepting_gives_up":    "one_cluster",
		"cluster_has_run":       "one_cluster",
		"time_is_of_replica":    "no_revival",
		"copy_is_refused":       "no_revival",
		"boot_is_same":          "no_revival",
		"promise_refuses":       "one_cluster",
		"promise_binds":         "one_cluster",
		"promise_outlasts":      "one_cluster",
		"promise_is_to_process": "no_revival",
		"promise_is_to_listed":  "one_cluster",
		"named_is_listed":       "one_cluster",
		"witness_is_older":      "no_revival",
		"witness_is_unbroken":   "no_revival",
		"quorum_is_no_proof":    "one_cluster",
		"record_is_young":       "no_revival",
		"all_promise":           "one_cluster",
		"no_other_cluster":      "one_cluster",
		"lists_agree":           "one_cluster",
		"members_are_gone":      "one_cluster",
		"listed_in_caches":      "one_cluster",
		"sandbox_is_same":       "one_cluster",
		"sandbox_is_of_replica": "one_cluster",
		"all_declare":           "one_cluster",
		"unread_is_erased":      "one_cluster",
		"list_keeps_address":    "one_cluster",
		"directory_is_same":     "one_cluster",
		"list_keeps_voters":     "one_cluster",
		"answer_is_younger":     "one_cluster",
	},
	"dropping": {
		"every_replica_stops":   "one_holder",
		"failure_confirms_none": "one_holder",
		"all_must_respond":      "one_holder",
		"dropped_have_stopped":  "one_holder",
		"wait_covers_cache":     "one_holder",
		"wait_is_from_drop":     "one_holder",
		"drop_is_proven":        "one_holder",
		"report_restarts_wait":  "one_holder",
		"spare_is_awaited":      "one_holder",
		"goodbye_is_final":      "one_holder",
		"gap_restarts_wait":     "one_holder",
		"wait_is_inherited":     "one_holder",
		"record_keeps_wait":     "wait_ends",
		"survivor_remembers":    "one_holder",
		"answer_expires":        "one_holder",
	},
	"healing": {
		"first_pair_counts":     "one_storage_per_id",
		"pair_is_read_back":     "one_storage_per_id",
		"change_is_conditional": "four_voters",
		"even_takes_vote_first": "four_voters",
		"odd_removes_first":     "keeps_quorum",
		"ready_after_removal":   "keeps_spare",
		"displaced_gives_way":   "heals",
		"ready_after_vote":      "keeps_quorum",
	},
	"renewal": {
		"count_from_before_send": "holder_stops_first",
		"trust_is_shorter":       "holder_stops_first",
		"answer_after_apply":     "holder_stops_first",
		"ended_is_not_renewed":   "holder_stops_first",
		"judge_counts_anew":      "holder_stops_first",
		"expiry_is_conditional":  "holder_stops_first",
		"lapse_is_conditional":   "holder_stops_first",
		"only_acquire_prolongs":  "holder_stops_first",
	},
}

// Each model keeps its promises in every state that it can reach, and needs each of its rules for that.
func TestModels(t *testing.T) {
	if testenv.Short(t) && os.Getenv(spinVar) == "" {
		t.Skip("searches millions of states")
	}
	needs(t, "spin", "-V")
	needs(t, "gcc", "--version")
	for _, name := range slices.Sorted(maps.Keys(models)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := compile(t, name)
			t.Run("all rules", func(t *testing.T) {
				out := v.search(t, largeTable)
				require.Contains(t, out, "errors: 0\n")
				require.Contains(t, out, "Full statespace search")
				// The verifier reports no errors either when it ran out of depth or memory.
				require.NotRegexp(t, `Search not completed|max search depth too small|out of memory|MEMLIM`, out)
				t.Log(regexp.MustCompile(`\S+ states, stored`).FindString(out))
			})
			for _, rule := range slices.Sorted(maps.Keys(models[name])) {
				t.Run("without "+rule, func(t *testing.T) {
					promise := models[name][rule]
					out := v.search(t, smallTable, "WITHOUT="+rule, "ONLY="+promise)
					require.Regexp(t, `assertion violated \(\s*!\(`+promise+`\)`, out)
				})
			}
		})
	}
}

// No rule escapes TestModels, and no promise is one that nothing can break.
func TestEveryRuleAndPromiseIsChecked(t *testing.T) {
	files, err := filepath.Glob("testdata/*.pml")
	require.NoError(t, err)
	require.Len(t, files, len(models))
	for name, broken := range models {
		source, err := os.ReadFile(filepath.Join("testdata", name+".pml"))
		require.NoError(t, err)
		declared := func(macro string) (names []string) {
			for _, m := range regexp.MustCompile(`\b`+macro+`\((\w+)\)`).FindAllSubmatch(source, -1) {
				names = append(names, string(m[1]))
			}
			return names
		}
		require.ElementsMatch(t, declared("RULE"), slices.Collect(maps.Keys(broken)), name)
		require.ElementsMatch(t, declared("PROMISE"), slices.Compact(slices.Sorted(maps.Values(broken))), name)
	}
}

// needs skips a test if a program fails that it needs.
func needs(t *testing.T, program string, args ...string) {
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		if os.Getenv(spinVar) != "" {
			t.Fatalf("%s: %v\n%s", program, err, out)
		}
		t.Skipf("%s: %v", program, err)
	}
}
