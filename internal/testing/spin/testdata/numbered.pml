/*
 * Numbered calls of the lock service: two threads of one session, and a rival in another
 * session, compete for one exclusive name.
 *
 * The network is the set of all requests that were ever sent. Any of them may be applied at
 * any time, any number of times or never, which covers delay, duplication, reordering and
 * loss. An answer may be late or lost too.
 */
#include "switches.h"

#ifndef NUMBERS
#define NUMBERS 4 /* claims of the session; at most 7 */
#endif
#ifndef WINDOW
#define WINDOW 2 /* numbers below the highest that the bitmap covers */
#endif
#define THREADS 2
#define RIVAL   0 /* in the place of a number */

#define BIT(n)      (1 << (n))
#define IN(set, n)  (((set) & BIT(n)) != 0)
#define ADD(set, n) set = set | BIT(n)
#define DEL(set, n) set = set & (255 - BIT(n))

/* Rules of the state machine. */
bool repeat_finds_claim;     /* Acquire n looks for a live claim n before it looks at the marks */
bool repeat_keeps_place;     /* and leaves that claim where it is in the queue */
bool acquire_marks;          /* Acquire n marks n */
bool release_marks;          /* Release n marks n, also if there is no claim n */
bool bitmap;                 /* a number below the highest is new unless it is marked */
bool below_window_is_ended;  /* a number that has left the window counts as marked */
bool release_by_number;      /* Release n ends claim n and no other */
bool release_ignores_window; /* also if n has left the window */
bool timeout_spares_hold;    /* a call whose wait is over ends a wait, never a hold */
bool keepalive_names_lost;   /* KeepAlive names the holds that were forced out */
bool lost_until_released;    /* and does so until each is released */

/* Rules of the caller. */
bool one_counter;            /* all threads draw their numbers from one counter */
bool release_unknown;        /* it releases a claim whose outcome it does not know */
bool release_ended;          /* and one that has ended, which may have been granted and forced out */

/* Promises. */
bool exclusion;      /* no two rely on the lock, except for a hold that was forced out */
bool no_leak;        /* the session has no claim or lost hold that the caller has finished with */
bool at_most_once;   /* a number makes one claim at most */
bool arrival_order;  /* no claim is granted before one that came earlier */
bool honest_refusal; /* REASON_CLAIM_ENDED is not said of a live claim, or of a new one in the window */
bool told_of_force;  /* a KeepAlive that is sent after a forced release does not prolong that hold */

/* The state machine. */
byte queue[NUMBERS + 1], length; /* the first one holds the lock */
byte live;                       /* the set of those in the queue */
byte highest, marks;             /* bit i of marks is for the number highest - i */
byte lost;

#define HOLDS(n)  (length > 0 && queue[0] == (n))
#define BELOW(n)  ((n) + WINDOW < highest)
#define MARKED(n) ((n) <= highest && (!bitmap || IN(marks, highest - (n))))
#define ENDED(n)  (BELOW(n) -> below_window_is_ended : MARKED(n))

/* The caller, and the network. */
mtype = { idle, asking, holding, releasing, granted, refused, ended, released };
mtype phase[THREADS] = idle;
mtype answer[THREADS];      /* on its way to the thread */
byte number[THREADS];
byte counter[THREADS];      /* only the first, with one_counter */
byte acquires, releases;    /* the numbers that were sent */
bool keepalive;             /* an answer to KeepAlive is on its way */
byte named;                 /* the lost holds in that answer */

/* What only the promises look at. */
byte made, seen;            /* numbers that made a claim, and that any request has brought */
byte earlier[NUMBERS + 1];  /* the live claims that came before this one */
byte forced, forced_before; /* holds that were forced out: so far, and before that KeepAlive */

#define RELIES(t) (phase[t] == holding && !IN(forced, number[t]))
#define IN_USE    (BIT(RIVAL) | BIT(number[0]) | BIT(number[1]))

hidden byte i, j, victim;

inline mark(n) {
	if
	:: n > highest -> marks = ((marks << (n - highest)) | 1) & (BIT(WINDOW + 1) - 1); highest = n
	:: n <= highest && !BELOW(n) -> ADD(marks, highest - n)
	:: else
	fi
}

inline enqueue(n) { queue[length] = n; length++; ADD(live, n) }

inline dequeue(n) {
	j = 0;
	for (i : 0 .. length - 1) {
		if
		:: queue[i] != n -> queue[j] = queue[i]; j++
		:: else
		fi
	}
	length = j; queue[length] = 0; DEL(live, n)
}

inline end_claim(n) {
	dequeue(n);
	for (i : 0 .. NUMBERS) { DEL(earlier[i], n) }
	earlier[n] = 0
}

/* A thread reads the answers to all copies of its present request. */
inline reply(n, expecting, what) {
	for (i : 0 .. THREADS - 1) {
		if
		:: number[i] == n && phase[i] == expecting && answer[i] == 0 -> answer[i] = what
		:: else
		fi
	}
	skip /* a d_step cannot end with a loop */
}

inline acquire(n) {
	if
	:: IN(live, n) && repeat_finds_claim ->
		if
		:: !HOLDS(n) && !repeat_keeps_place -> dequeue(n); enqueue(n)
		:: else
		fi
	:: else ->
		if
		:: ENDED(n) ->
			CHECK(honest_refusal, !IN(live, n) && (IN(seen, n) || BELOW(n)));
			reply(n, asking, ended)
		:: else ->
			CHECK(at_most_once, !IN(made, n));
			if
			:: acquire_marks -> mark(n)
			:: else
			fi;
			ADD(made, n); earlier[n] = live; enqueue(n)
		fi
	fi;
	ADD(seen, n);
	if
	:: HOLDS(n) -> reply(n, asking, granted)
	:: else /* "waiting", after which the thread only repeats the call */
	fi
}

inline release(n) {
	if
	:: release_marks -> mark(n)
	:: else
	fi;
	victim = n;
	if
	:: !release_by_number && !IN(live, n) && length > 0 && !HOLDS(RIVAL) -> victim = queue[0]
	:: else
	fi;
	if
	:: IN(live, victim) && (release_ignores_window || !BELOW(n)) -> end_claim(victim)
	:: else
	fi;
	DEL(lost, n); ADD(seen, n);
	reply(n, releasing, released)
}

/* Applies the requests with one number. */
proctype requests(byte n) {
	do
	:: d_step { IN(acquires, n) -> acquire(n) }
	:: d_step { IN(releases, n) -> release(n) }
	:: d_step { /* wait_ms of some copy is over, or the wait was not repeated within the TTL */
		IN(live, n) && (!HOLDS(n) || !timeout_spares_hold) ->
		end_claim(n); reply(n, asking, refused)
	}
	:: d_step { /* an operator forces the holder out */
		HOLDS(n) ->
		end_claim(n); ADD(lost, n); ADD(forced, n)
	}
	od
}

inline finish(t) {
	DEL(forced, number[t]); DEL(forced_before, number[t]);
	phase[t] = idle; number[t] = 0; answer[t] = 0
}

inline give_back(t) { ADD(releases, number[t]); phase[t] = releasing; answer[t] = 0 }

#define COUNTER(t) counter[(one_counter -> 0 : t)]

proctype thread(byte t) {
	do
	:: d_step {
		phase[t] == idle && COUNTER(t) < NUMBERS ->
		COUNTER(t)++; number[t] = COUNTER(t); ADD(acquires, number[t]); phase[t] = asking
	}
	:: d_step { answer[t] == granted -> phase[t] = holding; answer[t] = 0 }
	:: d_step { answer[t] == refused || answer[t] == released -> finish(t) }
	:: d_step {
		answer[t] == ended ->
		if
		:: release_ended -> give_back(t)
		:: else -> finish(t)
		fi
	}
	:: d_step { answer[t] != 0 -> answer[t] = 0 } /* the answer is lost */
	:: d_step { phase[t] == holding -> give_back(t) }
	:: d_step { /* it gives up without an answer */
		phase[t] == asking ->
		if
		:: release_unknown -> give_back(t)
		:: else -> finish(t)
		fi
	}
	od
}

proctype keeper() {
	do
	:: d_step {
		!keepalive ->
		keepalive = true; forced_before = forced;
		named = (keepalive_names_lost -> lost : 0);
		lost = (lost_until_released -> lost : 0)
	}
	:: d_step { keepalive -> keepalive = false; named = 0; forced_before = 0 } /* the answer is lost */
	:: d_step {
		keepalive ->
		for (j : 0 .. THREADS - 1) {
			if
			:: phase[j] == holding && IN(named, number[j]) -> give_back(j)
			:: else -> CHECK(told_of_force, phase[j] != holding || !IN(forced_before, number[j]))
			fi
		}
		keepalive = false; named = 0; forced_before = 0
	}
	od
}

proctype rival() {
	do
	:: d_step { !IN(live, RIVAL) -> earlier[RIVAL] = live; enqueue(RIVAL) }
	:: d_step { IN(live, RIVAL) -> end_claim(RIVAL) }
	od
}

proctype invariants() {
	do
	:: d_step {
		CHECK(exclusion, RELIES(0) + RELIES(1) + HOLDS(RIVAL) <= 1);
		CHECK(no_leak, (live | lost | IN_USE) == IN_USE);
		CHECK(arrival_order, length == 0 || earlier[queue[0]] == 0)
	}
	od
}

init {
	atomic {
		RULE(repeat_finds_claim); RULE(repeat_keeps_place); RULE(acquire_marks); RULE(release_marks);
		RULE(bitmap); RULE(below_window_is_ended); RULE(release_by_number); RULE(release_ignores_window);
		RULE(timeout_spares_hold); RULE(keepalive_names_lost); RULE(lost_until_released);
		RULE(one_counter); RULE(release_unknown); RULE(release_ended);
		PROMISE(exclusion); PROMISE(no_leak); PROMISE(at_most_once); PROMISE(arrival_order);
		PROMISE(honest_refusal); PROMISE(told_of_force);
		byte n;
		for (n : 1 .. NUMBERS) { run requests(n) }
		run thread(0); run thread(1); run keeper(); run rival(); run invariants()
	}
}
