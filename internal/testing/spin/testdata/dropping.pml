/*
 * The list drops pods that still run, and a survivor on the other side of a partition founds a cluster.
 *
 * founding.pml assumes that this never happens, and has no clock. This model has a clock, and leaves out how a
 * founding works. Each timer counts the ticks that remain. Pods 0 and 1 are voters, and a quorum. Pod 2 is a spare,
 * which may become a voter behind the partition. The old side keeps its quorum whatever the list says.
 *
 * The partition and the drop of each pod come at any time, in any order. Any lookup may fail, and any answer may be
 * from a cache. Pod 1 may have just been listed, so the survivor's first answers may lack it.
 *
 * The survivor may be replaced by a new pod. It may also be down for any time, in which the list may name a dropped pod
 * again. To keep the search small, pod 0 is then the only pod on the old side.
 */
#include "switches.h"

#define N       3
#define SPARE   2
#define AGE     1 /* of an answer */
#define CONFIRM 1 /* for which an answer that names a replica lets it serve */
#define SILENCE 1 /* after which the survivor counts as silent */
#define TTL     1 /* and the grace period */
#define WAIT    (CONFIRM + (wait_covers_cache -> AGE : 0))
#define NONE    255
#define THROUGH(ticks) ((ticks) + 1) /* the old side may still act at the last moment */
#define DOWN(timer) timer = (timer > 0 && timer != NONE -> timer - 1 : timer)

/* Rules of the old side. */
bool every_replica_stops;   /* and not just an only voter */
bool failure_confirms_none; /* a failed lookup does not leave the last answer in force for good */
bool all_must_respond;      /* without a recent answer, a response from its own side is not enough */

/* Rules of the survivor. */
bool dropped_have_stopped; /* it waits before it founds */
bool wait_covers_cache;    /* for the age of an answer too */
bool wait_is_from_drop;    /* and not from the partition */
bool drop_is_proven;       /* an answer that may be older than a member does not begin the wait */
bool report_restarts_wait; /* a dropped replica serves for as long as it reaches everybody */
bool spare_is_awaited;     /* it waits for each pod that was listed beside the quorum, and not only for members */
bool goodbye_is_final;     /* a pod that shuts down needs no wait only once it has stopped serving */
bool gap_restarts_wait;    /* after its downtime, it or another pod must have watched the list for the whole wait */
bool record_keeps_wait;    /* if another pod has, a restart does not begin the wait again */
bool wait_is_inherited;    /* by the pod that replaces it */

/* Assumptions. */
bool survivor_remembers; /* some listed instance has followed the old cluster */
bool answer_expires;     /* no cache keeps an answer for longer than AGE */

/* Promises. */
bool one_holder; /* no lease of the old cluster is left when the new cluster grants */
bool wait_ends;  /* the survivor may found once the pods have been missing for long enough, however often it restarts beside another pod */

bool cut;
bool hosts[N], listed[N] = true, goodbye[N];
byte cached[N] = THROUGH(AGE); /* an answer may still name the dropped pod */
byte confirmed[N] = THROUGH(CONFIRM);
byte heard = THROUGH(SILENCE); /* the old side has a response from the survivor */
byte lease;

byte young;          /* the survivor's answers may be from before pod 1 was listed */
byte wait[N] = NONE; /* NONE while the survivor takes the pod for listed */
byte since_cut = AGE + CONFIRM;
byte due = NONE;     /* counts from the partition, or from when the survivor misses the last pod */
byte grace = NONE;

bool restarts, down, forgot;
byte unwatched;        /* until the survivor's process has run for a whole wait */
byte unsteady = NONE;  /* until another pod has had the same list for a whole wait; NONE without such a pod */

hidden byte i;

#define SERVES(p) (hosts[p] && (confirmed[p] > 0 || heard > 0 || !every_replica_stops || !all_must_respond && hosts[(p + 1) % 2]))
#define IS_WATCHED (unwatched == 0 || unsteady == 0 || !gap_restarts_wait)
#define CHANGE_LIST(p, value) listed[p] = value; unsteady = (unsteady == NONE -> NONE : WAIT); due = NONE
#define HAS_WAITED(p) (wait[p] != NONE && (wait[p] == 0 && IS_WATCHED || goodbye[p] || forgot || !dropped_have_stopped || !survivor_remembers || \
	!wait_is_from_drop && since_cut == 0 || p == SPARE && !spare_is_awaited))
#define MAY_FOUND  (cut && !down && !listed[0] && !listed[1] && !listed[2] && young == 0 && HAS_WAITED(0) && HAS_WAITED(1) && HAS_WAITED(2))
#define ALL_MISSED (!listed[0] && wait[0] != NONE && wait[1] != NONE && wait[2] != NONE)

proctype pod(byte p) {
end:	do
	:: d_step { listed[p] -> CHANGE_LIST(p, false) }
	:: d_step { down && !listed[p] -> CHANGE_LIST(p, true); cached[p] = THROUGH(AGE) }
	:: d_step { p == SPARE && listed[p] && !goodbye[p] -> hosts[p] = true }
	:: d_step { listed[p] || cached[p] > 0 || !answer_expires -> confirmed[p] = THROUGH(CONFIRM) } /* an answer names it */
	:: d_step { !failure_confirms_none && confirmed[p] > 0 -> confirmed[p] = THROUGH(CONFIRM) }
	:: d_step { SERVES(p) -> lease = TTL }
	:: d_step { !cut -> goodbye[p] = true; hosts[p] = hosts[p] && !goodbye_is_final }
	:: d_step { /* The survivor gets an answer that lacks the pod. */
		!down && wait[p] == NONE && (p == 1 && young > 0 -> !drop_is_proven : !listed[p]) -> wait[p] = WAIT
	}
	od
}

proctype survivor() {
end:	do
	:: d_step { !cut -> cut = true }
	:: d_step { cut && ALL_MISSED && due == NONE -> due = WAIT }
	:: d_step { restarts && cut && grace == NONE -> down = true }
	:: d_step { down -> down = false; unwatched = WAIT; wait[0] = (listed[0] -> NONE : wait[0]) }
	:: d_step { cut && !wait_is_inherited -> forgot = true }
	:: d_step { !record_keeps_wait -> for (i : 0 .. N - 1) { wait[i] = (wait[i] == NONE -> NONE : WAIT) }; skip }
	:: d_step { grace == NONE && MAY_FOUND -> grace = TTL }
	:: d_step { grace == 0 -> CHECK(one_holder, lease == 0) }
	:: d_step { due == 0 && !down && (!restarts || unsteady != NONE) -> CHECK(wait_ends, MAY_FOUND) }
	od
}

proctype time() {
end:	do
	:: d_step {
		DOWN(lease); DOWN(young); DOWN(due); DOWN(grace); DOWN(unwatched); DOWN(unsteady);
		if
		:: cut -> DOWN(heard); DOWN(since_cut)
		:: else
		fi;
		for (i : 0 .. N - 1) {
			DOWN(confirmed[i]);
			cached[i] = (listed[i] || cached[i] == 0 -> cached[i] : cached[i] - 1);
			DOWN(wait[i]);
			wait[i] = (!cut && wait[i] != NONE && report_restarts_wait -> WAIT : wait[i])
		};
		skip /* a d_step cannot end with a loop */
	}
	od
}

init {
	atomic {
		RULE(every_replica_stops); RULE(failure_confirms_none); RULE(all_must_respond);
		RULE(dropped_have_stopped); RULE(wait_covers_cache); RULE(wait_is_from_drop); RULE(drop_is_proven);
		RULE(report_restarts_wait); RULE(spare_is_awaited); RULE(goodbye_is_final); RULE(record_keeps_wait);
		RULE(gap_restarts_wait); RULE(wait_is_inherited);
		RULE(survivor_remembers); RULE(answer_expires);
		PROMISE(one_holder); PROMISE(wait_ends);
		hosts[0] = true;
		if
		:: hosts[1] = true;
			if
			:: young = AGE
			:: young = 0
			fi;
			run pod(1); run pod(2)
		:: restarts = true;
			listed[1] = false; goodbye[1] = true; wait[1] = 0;
			listed[2] = false; goodbye[2] = true; wait[2] = 0;
			if
			:: unsteady = WAIT
			:: unsteady = NONE
			fi
		fi;
		run pod(0); run survivor(); run time()
	}
}
