/*
 * Bootstrap from a list of addresses: empty directories ask each other whether a cluster exists.
 *
 * A round asks one address after the other, and anything may happen in between. A disk may be
 * lost at any time, and the last lost one may come back. A storage is the number of disks that
 * its address had before, and a set of storages packs one for each address.
 */
#include "switches.h"

#define N     3
#define WIPES 2
#define NONE  255
#define OF(set, a) (((set) >> (2 * (a))) & 3)
#define SHARED(v, w) ((OF(v, 0) == OF(w, 0)) | (OF(v, 1) == OF(w, 1)) << 1 | (OF(v, 2) == OF(w, 2)) << 2) /* a mask of addresses */
#define MAJORITY(m) ((m) == 3 || (m) >= 5)
#define FOUNDERS(v) ((disk[0].founded == v) + (disk[1].founded == v) + (disk[2].founded == v))

/* Rules. */
bool all_answer;            /* an address that does not answer is not taken for empty */
bool all_confirm;           /* and founded only after one in which every address had confirmed it */
bool founder_has_confirmed; /* who hears of a cluster takes an initial id only if it has confirmed that set */
bool majority_is_kept;      /* all sets that a disk ever confirms have a majority of storages in common */
bool heard_is_final;        /* who has heard of a cluster confirms nothing */

/* Promises. */
bool one_cluster;        /* two clusters that each had a majority share no disk */
bool one_storage_per_id; /* an initial id is taken only by the storage of the set */
bool remembers_cluster;  /* a disk that has heard of a cluster helps to found no other */

typedef Disk { byte storage; byte confirmed = NONE; byte kept = 7; byte founded = NONE; bool heard }
Disk disk[N];
Disk lost;
byte lost_at = NONE, drawn[N], wipes;
byte formed = NONE; /* the set of the last cluster that had a majority */

/* The round of each address, which a restart ends. */
byte next[N], seen[N];
bool differs[N]; /* an answer has confirmed something else than the asker */

hidden byte other;

inline end_round(a) { next[a] = 0; seen[a] = 0; differs[a] = false }

inline found(a, set) {
	CHECK(one_storage_per_id, OF(set, a) == disk[a].storage);
	disk[a].founded = set;
	if
	:: 2 * FOUNDERS(disk[a].founded) > N && formed != disk[a].founded ->
		CHECK(one_cluster, formed == NONE || SHARED(formed, disk[a].founded) == 0);
		formed = disk[a].founded
	:: else
	fi
}

inline copy(to, from) {
	to.storage = from.storage; to.confirmed = from.confirmed; to.kept = from.kept; to.founded = from.founded; to.heard = from.heard
}

inline erase(d, number) { d.storage = number; d.confirmed = NONE; d.kept = 7; d.founded = NONE; d.heard = false }

#define ASKS(a) (disk[a].founded == NONE && next[a] < N)

proctype newcomer(byte a) {
end:	do
	:: d_step { /* a member answers */
		ASKS(a) && disk[next[a]].founded != NONE ->
		other = disk[next[a]].founded;
		if
		:: other == disk[a].confirmed || !founder_has_confirmed -> found(a, other)
		:: else -> disk[a].heard = true
		fi;
		end_round(a)
	}
	:: d_step { /* an empty directory answers that has heard of a cluster */
		ASKS(a) && next[a] != a && disk[next[a]].founded == NONE && disk[next[a]].heard ->
		disk[a].heard = true; end_round(a)
	}
	:: d_step { /* one that has not */
		ASKS(a) && disk[next[a]].founded == NONE && (next[a] == a || !disk[next[a]].heard) ->
		seen[a] = seen[a] | disk[next[a]].storage << (2 * next[a]);
		differs[a] = differs[a] || disk[next[a]].confirmed != disk[a].confirmed;
		next[a]++
	}
	:: d_step { ASKS(a) && next[a] != a && !all_answer -> seen[a] = seen[a] | disk[next[a]].storage << (2 * next[a]); next[a]++ }
	:: d_step { next[a] > 0 -> end_round(a) } /* no answer, or a crash */
	:: d_step {
		next[a] == N ->
		if
		:: disk[a].heard && heard_is_final
		:: else ->
			if
			:: seen[a] == disk[a].confirmed ->
				if
				:: !differs[a] || !all_confirm -> found(a, seen[a])
				:: else
				fi
			:: else ->
				other = (disk[a].confirmed == NONE -> 7 : disk[a].kept & SHARED(disk[a].confirmed, seen[a]));
				if
				:: !MAJORITY(other) && majority_is_kept -> disk[a].heard = true
				:: else -> CHECK(remembers_cluster, !disk[a].heard); disk[a].confirmed = seen[a]; disk[a].kept = other
				fi
			fi
		fi;
		end_round(a)
	}
	:: d_step {
		wipes < WIPES ->
		wipes++; drawn[a]++; copy(lost, disk[a]); lost_at = a;
		erase(disk[a], drawn[a]); end_round(a)
	}
	:: d_step {
		lost_at == a ->
		copy(disk[a], lost); end_round(a);
		lost_at = NONE; erase(lost, 0)
	}
	od
}

init {
	atomic {
		RULE(all_answer); RULE(all_confirm); RULE(founder_has_confirmed); RULE(majority_is_kept); RULE(heard_is_final);
		PROMISE(one_cluster); PROMISE(one_storage_per_id); PROMISE(remembers_cluster);
		run newcomer(0); run newcomer(1); run newcomer(2)
	}
}
