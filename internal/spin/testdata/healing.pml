/*
 * Healing: an empty directory is admitted under a new id, removes a lost voter, and takes its vote.
 *
 * The log is one atomic state, which changes only while most voters have their disks. Groups heal
 * independently, so one stands for all. A newcomer decides on a membership that it has read earlier.
 * Sets of ids are bit masks, and a storage is the number of its wipe.
 */
#include "switches.h"

#define N     5
#define WIPES 3
#define IDS   8 /* N + WIPES */
#define NONE  255
#define BIT(id) (1 << (id))
#define COUNT(s) (((s) & 1) + ((s) >> 1 & 1) + ((s) >> 2 & 1) + ((s) >> 3 & 1) + ((s) >> 4 & 1) + ((s) >> 5 & 1) + ((s) >> 6 & 1) + ((s) >> 7 & 1))
#define QUORUM (2 * COUNT(voters & running) > COUNT(voters))

/* Rules. */
bool first_pair_counts;     /* an id keeps the first storage that the log names for it */
bool pair_is_read_back;     /* a newcomer is given an id only if the log names its storage */
bool change_is_conditional; /* a change is ignored unless the membership is the one that was read */
bool five_before_removal;   /* a voter is removed only from five */
bool displaced_gives_way;   /* without a vote, a newcomer also removes a lost voter at whose address another voter runs */
bool ready_after_vote;      /* a rolling update waits for the vote */

/* Promises. */
bool one_storage_per_id;
bool four_voters;  /* there are never fewer */
bool heals;        /* while there is a quorum, healing does not stop short of five running voters */
bool keeps_quorum; /* a rolling update that wipes each disk never loses it */

/* The log. */
byte voters = 31, members = 31, changes, unused = N;
byte pair[IDS], address[IDS];

/* The processes, by address. */
byte id[N], storage[N], running = 31, taken = 31;
byte offered[N];          /* the id that is being paired for it */
byte removes[N], read[N]; /* the change that it has decided on: NONE for none, and its own id for its vote */
bool finished[N];         /* it votes, and leaves its former self to others */

byte wipes;
bool rolling;

hidden byte i, choice;

#define READY(a) (id[a] != NONE && (!ready_after_vote || voters & BIT(id[a])))
#define DISPLACED(m) (id[address[m]] != NONE && voters & BIT(id[address[m]]))

inline decide(a) {
	choice = NONE;
	for (i : 0 .. IDS - 1) {
		if
		:: members & ~running & BIT(i) && (!(voters & BIT(i)) || COUNT(voters) >= N || !five_before_removal) &&
			(address[i] == a || displaced_gives_way && voters & BIT(i) && !(voters & BIT(id[a])) && DISPLACED(i)) -> choice = i
		:: else
		fi
	}
	if
	:: !(voters & BIT(id[a])) && COUNT(voters) < N && (five_before_removal || choice == NONE) -> choice = id[a]
	:: else
	fi
}

proctype process(byte a) {
end:	do
	:: d_step {
		wipes < WIPES && a < WIPES && (!rolling || READY(0) && READY(1) && READY(2)) ->
		wipes++;
		running = (id[a] == NONE -> running : running & ~BIT(id[a]));
		id[a] = NONE; storage[a] = wipes; offered[a] = NONE; removes[a] = NONE; read[a] = 0; finished[a] = false;
		CHECK(keeps_quorum, !rolling || QUORUM)
	}
	:: d_step { id[a] == NONE && offered[a] == NONE && QUORUM && unused < IDS -> offered[a] = unused }
	:: d_step {
		offered[a] != NONE && QUORUM ->
		i = offered[a]; offered[a] = NONE;
		unused = (unused > i -> unused : i + 1);
		pair[i] = (pair[i] != 0 && first_pair_counts -> pair[i] : storage[a]);
		if
		:: pair[i] == storage[a] || !pair_is_read_back ->
			CHECK(one_storage_per_id, !(taken & BIT(i)));
			id[a] = i; address[i] = a; changes++;
			members = members | BIT(i); running = running | BIT(i); taken = taken | BIT(i)
		:: else
		fi
	}
	:: d_step {
		id[a] != NONE && id[a] >= N && removes[a] == NONE && !finished[a] && read[a] != changes + 1 && QUORUM ->
		decide(a); removes[a] = choice; read[a] = changes + 1
	}
	:: d_step { id[a] != NONE && voters & BIT(id[a]) && id[a] >= N && !finished[a] -> finished[a] = true; removes[a] = NONE; read[a] = 0 }
	:: d_step {
		removes[a] != NONE && QUORUM ->
		if
		:: read[a] != changes + 1 && change_is_conditional
		:: else ->
			changes++;
			if
			:: removes[a] == id[a] -> voters = voters | BIT(id[a])
			:: else -> voters = voters & ~BIT(removes[a]); members = members & ~BIT(removes[a])
			fi
		fi;
		removes[a] = NONE; read[a] = 0;
		CHECK(four_voters, COUNT(voters) >= N - 1)
	}
	od
}

init {
	atomic {
		RULE(first_pair_counts); RULE(pair_is_read_back); RULE(change_is_conditional); RULE(five_before_removal);
		RULE(displaced_gives_way); RULE(ready_after_vote);
		PROMISE(one_storage_per_id); PROMISE(four_voters); PROMISE(heals); PROMISE(keeps_quorum);
		for (i : 0 .. N - 1) { id[i] = i; address[i] = i; offered[i] = NONE; removes[i] = NONE }
		if
		:: rolling = true
		:: rolling = false
		fi;
		run process(0); run process(1); run process(2) /* the other two keep their disks */
	}
	timeout -> CHECK(heals, !QUORUM || COUNT(voters & running) == N)
}
