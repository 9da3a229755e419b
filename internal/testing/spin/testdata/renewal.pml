/*
 * Renewal: a holder relies on one lock by its own clock, and a judge ends the lock by another.
 * The judge is the leader for a strict name, and the owner of the slot for a fast one.
 *
 * A strict hold lasts as long as its session. A fast hold also has a lease of its own, which
 * only a repeated Acquire renews. Requests, answers and the judge's verdicts take any time.
 *
 * Renewals are only ever compared with the latest one. So a flag stands for each such
 * comparison, and the number of renewals needs no bound. The holder follows one call at a
 * time: it relies on the longest of its leases, so one answer alone must be wrong for it to
 * rely too long. Its other calls are among the late copies.
 */
#include "switches.h"

#ifndef LEASE
#define LEASE 8 /* ticks of the judge's clock; the holder's clock may miss one in so many */
#endif
#define TRUST (trust_is_shorter -> LEASE - 1 : LEASE)

#define SESSION 0
#define HOLD    1

/* Rules. */
bool count_from_before_send; /* the holder counts from before it sent the request, not from the answer */
bool trust_is_shorter;       /* by as much as its clock may be slower */
bool answer_after_apply;     /* a lease is answered only once the renewal was applied */
bool ended_is_not_renewed;   /* and only if the lock was still held then */
bool judge_counts_anew;      /* the judge counts a whole lease from each renewal that it learns of */
bool expiry_is_conditional;  /* an expiry is ignored unless it names the session's latest renewal */
bool lapse_is_conditional;   /* a lapse is ignored unless it names the hold's latest renewal */
bool only_acquire_prolongs;  /* the holder counts no other call's lease for a fast hold */

/* Promise. */
bool holder_stops_first; /* nobody relies on a lock that can be granted to another */

/* The state machine. */
bool fast, held = true;

/* The judge, for the session and for a fast hold. A deposed leader is a judge that lags. */
byte silence[2];     /* ticks since the last renewal that it knows */
bool lags[2];        /* there is a later renewal */
bool verdict[2];     /* one is under way that names the latest renewal */
bool old_verdict[2]; /* one is under way that names an earlier one */

/* The holder, and the network. */
mtype = { sent, answered };
mtype call;
byte subject; /* HOLD for a repeated Acquire of a fast name, which renews both */
byte age;     /* of the call, by the holder's clock */
byte relies;  /* ticks that are left, by the holder's clock */
byte steady;  /* ticks before its clock may miss another one */

hidden byte i;

inline renew(what) {
	lags[what] = true;
	old_verdict[what] = old_verdict[what] || verdict[what];
	verdict[what] = false
}

inline forget() { call = 0; subject = 0; age = 0 }

inline end_hold() {
	for (i : SESSION .. HOLD) { silence[i] = 0; lags[i] = false; verdict[i] = false; old_verdict[i] = false }
	held = false
}

inline apply(what) {
	renew(SESSION);
	if
	:: what == HOLD -> renew(HOLD)
	:: else
	fi
}

proctype holder() {
	do
	:: d_step { call == 0 -> call = sent; subject = SESSION }
	:: d_step { call == 0 && fast -> call = sent; subject = HOLD }
	:: d_step { call == sent && held -> apply(subject); call = answered }
	:: d_step { call == sent && (held -> !answer_after_apply : !ended_is_not_renewed) -> call = answered }
	:: d_step { call != 0 -> forget() } /* lost or refused */
	:: d_step {
		call == answered ->
		i = (count_from_before_send -> TRUST - age : TRUST);
		if
		:: i > relies && (!fast || subject == HOLD || !only_acquire_prolongs) -> relies = i
		:: else
		fi;
		forget()
	}
	od
}

/* Copies of requests that the holder no longer waits for. */
proctype late_copies() {
	do
	:: d_step { held -> apply(SESSION) }
	:: d_step { held && fast -> apply(HOLD) }
	od
}

proctype judge(byte what) {
	do
	:: d_step { lags[what] -> lags[what] = false; silence[what] = (judge_counts_anew -> 0 : silence[what]) }
	:: d_step { silence[what] == LEASE && !lags[what] -> verdict[what] = true }
	:: d_step { silence[what] == LEASE && lags[what] -> old_verdict[what] = true }
	:: d_step { verdict[what] -> end_hold() }
	:: d_step { old_verdict[what] && !(what == SESSION -> expiry_is_conditional : lapse_is_conditional) -> end_hold() }
	od
}

inline judge_ticks() {
	for (i : SESSION .. fast) {
		if
		:: held && silence[i] < LEASE -> silence[i]++
		:: else
		fi
	}
}

inline holder_ticks() {
	relies = (relies > 0 -> relies - 1 : 0);
	age = (call != 0 && age < TRUST -> age + 1 : age)
}

proctype clocks() {
	do
	:: d_step { judge_ticks(); holder_ticks(); steady = (steady > 0 -> steady - 1 : 0) }
	:: d_step { steady == 0 -> judge_ticks(); steady = LEASE - 1 }
	od
}

proctype invariants() {
	do
	:: CHECK(holder_stops_first, held || relies == 0)
	od
}

init {
	atomic {
		RULE(count_from_before_send); RULE(trust_is_shorter); RULE(answer_after_apply); RULE(ended_is_not_renewed);
		RULE(judge_counts_anew); RULE(expiry_is_conditional); RULE(lapse_is_conditional); RULE(only_acquire_prolongs);
		PROMISE(holder_stops_first);
		if
		:: fast = false
		:: fast = true; run judge(HOLD)
		fi;
		run holder(); run late_copies(); run judge(SESSION); run clocks(); run invariants()
	}
}
