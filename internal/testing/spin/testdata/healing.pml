/*
 * Healing: an empty directory is admitted under a new id, removes a lost voter, and takes its vote.
 *
 * The log is one atomic state, which changes only while most voters have their disks. Groups heal
 * independently, so one stands for all. A newcomer decides on a membership that it has read earlier.
 * The cluster begins with five voters, or with three or four that have just got the list of five.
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
bool even_takes_vote_first; /* with an even number of voters, a newcomer takes the free vote before it removes one */
bool odd_removes_first;     /* with an odd number, it removes its predecessor first */
bool displaced_gives_way;   /* a lost voter at whose address another voter runs is removed, by that one or by a newcomer without a vote */
bool ready_after_vote;      /* a rolling update waits for the vote */
bool ready_after_removal;   /* and for the removal of the predecessor */

/* Promises. */
bool one_storage_per_id;
bool four_voters;  /* of five, no fewer remain, unless three disks were lost and all who remain run */
bool heals;        /* while there is a quorum, healing does not stop short of as many running voters as before */
bool keeps_quorum; /* a rolling update that wipes each disk never loses it, nor does one address that is wiped again and again */
bool keeps_spare;  /* when all replicas are ready, all voters run */

/* The log. */
byte voters = 31, members = 31, changes, unused = N;
byte pair[IDS], address[IDS];

/* The processes, by address. */
byte id[N], storage[N], running = 31, taken = 31;
byte offered[N];          /* the id that is being paired for it */
byte removes[N], read[N]; /* the change that it has decided on: NONE for none, and its own id for its vote */

byte size, wipes, wiped;
bool rolling;

hidden byte i, choice;

#define LOST_AT(a, m) (voters & ~running & BIT(m) && address[m] == a)
#define PRECEDED(a) (LOST_AT(a, a) || LOST_AT(a, 5) || LOST_AT(a, 6) || LOST_AT(a, 7))
#define READY(a) (id[a] != NONE && (!ready_after_vote || voters & BIT(id[a])) && (!ready_after_removal || !PRECEDED(a)))
#define ALL_READY (READY(0) && READY(1) && READY(2))
#define DISPLACED(m) (id[address[m]] != NONE && voters & BIT(id[address[m]]))

inline decide(a) {
	choice = NONE;
	for (i : 0 .. IDS - 1) {
		if
		:: members & ~running & BIT(i) &&
			(address[i] == a || voters & BIT(i) && !(voters & BIT(id[a])) && DISPLACED(i)) && (displaced_gives_way || !DISPLACED(i)) -> choice = i
		:: else
		fi
	}
	if
	:: !(voters & BIT(id[a])) && COUNT(voters) < N &&
		(choice == NONE -> COUNT(voters) % 2 == 0 || (voters & running) == voters :
			(COUNT(voters) % 2 == 0 -> even_takes_vote_first : !odd_removes_first)) -> choice = id[a]
	:: else
	fi
}

proctype process(byte a) {
end:	do
	:: d_step {
		wipes < WIPES && a < WIPES && (!rolling || ALL_READY) ->
		CHECK(keeps_spare, !ALL_READY || (voters & running) == voters);
		wipes++; wiped = wiped | BIT(a);
		running = (id[a] == NONE -> running : running & ~BIT(id[a]));
		id[a] = NONE; storage[a] = wipes; offered[a] = NONE; removes[a] = NONE; read[a] = 0;
		CHECK(keeps_quorum, !rolling && COUNT(wiped) > 1 || QUORUM)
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
		id[a] != NONE && id[a] >= N && removes[a] == NONE && read[a] != changes + 1 && QUORUM ->
		decide(a); removes[a] = choice; read[a] = changes + 1
	}
	:: d_step {
		removes[a] != NONE && QUORUM ->
		if
		:: read[a] != changes + 1 && change_is_conditional
		:: else ->
			changes++;
			if
			:: removes[a] == id[a] -> voters = voters | BIT(id[a])
			:: else -> voters = voters & ~BIT(removes[a]); members = members & ~BIT(removes[a])
			fi;
			CHECK(four_voters, size < N || COUNT(voters) >= N - 1 || wipes > 2 && (voters & running) == voters)
		fi;
		removes[a] = NONE; read[a] = 0
	}
	od
}

init {
	atomic {
		RULE(first_pair_counts); RULE(pair_is_read_back); RULE(change_is_conditional); RULE(even_takes_vote_first);
		RULE(odd_removes_first); RULE(displaced_gives_way); RULE(ready_after_vote); RULE(ready_after_removal);
		PROMISE(one_storage_per_id); PROMISE(four_voters); PROMISE(heals); PROMISE(keeps_quorum); PROMISE(keeps_spare);
		for (i : 0 .. N - 1) { id[i] = i; address[i] = i; offered[i] = NONE; removes[i] = NONE }
		if
		:: rolling = true
		:: rolling = false
		fi;
		if
		:: size = N
		:: size = 4; voters = 15; members = 15; running = 15
		:: size = 3; voters = 7; members = 7; running = 7
		fi;
		run process(0); run process(1); run process(2) /* the other two keep their disks */
	}
	timeout -> CHECK(heals, !QUORUM || COUNT(voters & running) == size)
}
