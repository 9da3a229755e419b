/*
 * Cluster identity: a client of the cluster FIRST has two addresses, which it tries in turn.
 * One leads to the cluster OTHER, and the other one may at times. OTHER has the same name or
 * not, and is unrelated or restored from a backup of FIRST. FIRST may lose its majority, and
 * may get its id only later. Any attempt to link may go unanswered, before or after the
 * replica has acted on the hello. The client changes its cluster once at most.
 *
 * The client is of this version, or of an older one that compares names only. Its trust is a
 * flag: renewal.pml shows that trust ends before the cluster forgets the client.
 */
#include "switches.h"

#ifndef NUMBERS
#define NUMBERS 3 /* that a cluster gives to clients */
#endif
#define SURVEY 4 /* attempts: each address twice */

#define FIRST   0
#define OTHER   1
#define NOWHERE 2

/* Rules of the cluster. */
bool ids_are_compared;      /* a hello and a welcome name the cluster by its id */
bool restore_draws_id;      /* a restored cluster has an id of its own */
bool unknown_secret_waits;  /* a returning client without an id is refused if the log has not seen its secret */
bool number_is_higher;      /* a client gets a higher number than it had in any cluster */

/* Rules of the client. */
bool new_number_ends_holds; /* under another number it begins anew */
bool trust_ends_first;      /* it follows another cluster only once its trust has run out */
bool own_answer_keeps;      /* and no address has shown its own cluster meanwhile */
bool most_attempts_agree;   /* and most attempts have led to the other one */
bool parent_is_enough;      /* the last two do not apply to a cluster that was restored from its own */
bool name_is_pinned;        /* with Options.Cluster, it follows no cluster of another name */

/* An assumption, which the design does not enforce. */
bool secret_is_new_abroad;  /* a client that knows no id greets no other cluster that has enrolled its secret before */

/* Promises. */
bool renewed_by_grantor;    /* a hold is renewed only by the cluster that granted it */
bool stays_while_trusting;  /* the client does not leave a cluster that it trusts, unless it is old and has served its probation */
bool asks_home_first;       /* it leaves for an unrelated cluster only after its own has failed to answer */
bool ignores_stale_address; /* one address of two does not lead it to an unrelated cluster */
bool keeps_pin;
bool follows_restored;      /* it follows a restored cluster that keeps answering */

/* The scenario. */
bool same_name, restored, old_client, resumable, pinned;

/* The clusters, as far as they concern the client's present secret. */
mtype = { running, over, own, foreign };
bool has_id[2], has_majority[2];
byte last[2];     /* the highest number given */
byte enrolled[2]; /* the client's number, or 0 */
bool seen[2];     /* the log has enrolled the secret */
bool grants[2];   /* the client holds the lock here */
mtype probation[2];
byte leads_to[2]; /* by address */

/* The client. */
byte home, link;
bool knows_id, moved, trusts, holds;
byte self, claimed, former; /* its number, and the two that a hello shows */
byte address;
mtype survey[SURVEY];
byte attempts;

/* What only the promises look at. */
byte doubt;     /* 1: another cluster has answered; 2: after that, the address of its own has failed */
bool repointed; /* both addresses have led to OTHER */
byte offers;    /* answers in a row of a restored cluster, since trust ended */

hidden byte i, c, shown;
hidden byte stranger, refused, welcomed, at_home, follows;

#define NAMED_ALIKE(c) ((c) == home || same_name)
#define SAME_ID(c)     ((c) == home || restored && !restore_draws_id)
#define BY_ID          (knows_id && ids_are_compared)
#define SUCCESSOR(c)   (restored && (c) == OTHER && home == FIRST)
#define MAX(a, b)      ((a) > (b) -> (a) : (b))
#define NEXT_NUMBER(c) (1 + (number_is_higher -> MAX(last[c], MAX(claimed, former)) : last[c]))

inline clear_survey() {
	for (i : 0 .. SURVEY - 1) { survey[i] = 0 }
	attempts = 0; doubt = 0; offers = 0
}

inline leave_for(c) {
	CHECK(stays_while_trusting, !trusts || probation[c] == over);
	CHECK(asks_home_first, old_client || restored || doubt == 2);
	CHECK(ignores_stale_address, old_client || restored || repointed);
	CHECK(keeps_pin, !pinned || same_name);
	home = c; leads_to[0] = c; address = 0;
	clear_survey()
}

/* The client gives up its number and, unless it can be resumed, its secret. */
inline move_to(c) {
	leave_for(c);
	if
	:: !resumable -> for (i : FIRST .. OTHER) { enrolled[i] = 0; seen[i] = false; grants[i] = false; probation[i] = 0 }
	:: else
	fi;
	moved = true; claimed = 0
}

/* The replica's side: screen and enrol. */
inline hear_hello(c) {
	if
	:: BY_ID -> stranger = !(NAMED_ALIKE(c) && SAME_ID(c))
	:: else -> stranger = !old_client && !NAMED_ALIKE(c) || claimed != 0 && !seen[c] && unknown_secret_waits
	fi;
	refused = stranger;
	if
	:: stranger && old_client && probation[c] == over -> refused = false
	:: stranger && old_client && probation[c] == 0 -> probation[c] = running
	:: else
	fi;
	if
	:: !refused && enrolled[c] == 0 && has_majority[c] && NEXT_NUMBER(c) <= NUMBERS ->
		last[c] = NEXT_NUMBER(c); enrolled[c] = last[c]; seen[c] = true
	:: else
	fi;
	welcomed = !refused && enrolled[c] != 0
}

inline begin_link(c) {
	if
	:: c != home -> leave_for(c)
	:: else
	fi;
	if
	:: moved || enrolled[c] != self && new_number_ends_holds -> holds = false
	:: else
	fi;
	self = enrolled[c]; claimed = self; moved = false; link = c;
	knows_id = !old_client && has_id[c]
}

/* A client of an older version. */
inline hear_welcome_by_name(c) {
	if
	:: welcomed && !NAMED_ALIKE(c) -> move_to(c)
	:: welcomed && NAMED_ALIKE(c) && (moved || enrolled[c] >= self) -> begin_link(c)
	:: else
	fi
}

/* succeededBy */
inline judge_survey(c) {
	shown = 0; follows = true;
	for (i : 0 .. SURVEY - 1) {
		shown = shown + (survey[i] == foreign);
		follows = follows && (survey[i] != own || !own_answer_keeps)
	}
	follows = follows && (2 * shown > SURVEY || !most_attempts_agree) ||
		parent_is_enough && knows_id && SUCCESSOR(c);
	follows = follows && attempts == SURVEY && (same_name || !pinned || !name_is_pinned) &&
		(survey[0] == foreign || survey[1] == foreign) /* no switch: most_attempts_agree implies it, except after a restore */
}

/* isHome and checkHome */
inline hear_welcome(c) {
	at_home = !stranger && NAMED_ALIKE(c) &&
		(BY_ID || moved || !welcomed || enrolled[c] == self || enrolled[c] > self && !trusts);
	survey[SURVEY - 1] = (at_home -> own : foreign);
	judge_survey(c);
	if
	:: at_home && welcomed && (moved || enrolled[c] >= self) -> begin_link(c)
	:: !at_home && follows && has_majority[c] && (!trusts || !trust_ends_first) ->
		former = MAX(former, claimed); holds = false;
		move_to(c);
		knows_id = has_id[c]
	:: else
	fi
}

inline begin_attempt() {
	c = leads_to[address];
	for (i : 1 .. SURVEY - 1) { survey[i - 1] = survey[i] }
	survey[SURVEY - 1] = 0;
	attempts = (attempts < SURVEY && !old_client -> attempts + 1 : attempts)
}

inline observe(answered) {
	if
	:: old_client
	:: else ->
		if
		:: answered && c == home -> doubt = 0
		:: else -> doubt = (doubt > 0 && address == 0 -> 2 : MAX(doubt, answered))
		fi;
		if
		:: SUCCESSOR(c) && knows_id && (same_name || !pinned) -> offers = (answered && !trusts -> offers + 1 : 0)
		:: else
		fi
	fi
}

/* The oldest attempt has had its last use. */
inline end_attempt() {
	if
	:: home == FIRST -> survey[0] = 0; address = 1 - address
	:: else -> clear_survey()
	fi
}

#define MAY_GREET (!secret_is_new_abroad || knows_id || leads_to[address] == home || !seen[leads_to[address]])

proctype client() {
	do
	:: d_step { link == NOWHERE -> begin_attempt(); observe(false); end_attempt() }
	:: d_step { link == NOWHERE && MAY_GREET -> begin_attempt(); hear_hello(c); observe(false); end_attempt() }
	:: d_step {
		link == NOWHERE && MAY_GREET ->
		begin_attempt(); hear_hello(c); observe(true);
		if
		:: old_client -> hear_welcome_by_name(c)
		:: else -> hear_welcome(c)
		fi;
		CHECK(follows_restored, offers < SURVEY);
		end_attempt()
	}
	:: d_step { link != NOWHERE -> link = NOWHERE }
	:: d_step { /* a renewal */
		link != NOWHERE && has_majority[link] && enrolled[link] == self ->
		CHECK(renewed_by_grantor, !holds || grants[link]);
		trusts = true;
		clear_survey()
	}
	:: d_step { link != NOWHERE && has_majority[link] && enrolled[link] == self && trusts && !holds -> holds = true; grants[link] = true }
	:: d_step { trusts -> trusts = false; holds = false }
	:: d_step { link != NOWHERE && has_id[link] && !old_client -> knows_id = true }
	od
}

proctype cluster(byte k) {
	do
	:: d_step { has_majority[k] && enrolled[k] != 0 && !(trusts && home == k) -> enrolled[k] = 0; grants[k] = false }
	:: d_step { has_majority[k] && !has_id[k] -> has_id[k] = true }
	:: d_step { probation[k] == running -> probation[k] = over } /* a session's trust may last longer */
	od
}

proctype operator() {
	do
	:: has_majority[FIRST] = false
	:: d_step { leads_to[0] = OTHER; repointed = true }
	:: d_step { home == FIRST -> leads_to[0] = FIRST }
	od
}

inline either(flag) {
	if
	:: flag = false
	:: flag = true
	fi
}

init {
	atomic {
		RULE(ids_are_compared); RULE(restore_draws_id); RULE(unknown_secret_waits); RULE(number_is_higher);
		RULE(new_number_ends_holds); RULE(trust_ends_first); RULE(own_answer_keeps);
		RULE(most_attempts_agree); RULE(parent_is_enough); RULE(name_is_pinned);
		RULE(secret_is_new_abroad);
		PROMISE(renewed_by_grantor); PROMISE(stays_while_trusting); PROMISE(asks_home_first);
		PROMISE(ignores_stale_address); PROMISE(keeps_pin); PROMISE(follows_restored);
		either(same_name); either(restored); either(old_client); either(resumable);
		if
		:: !old_client && !same_name -> either(pinned)
		:: else
		fi;
		either(has_id[FIRST]); has_id[OTHER] = true;
		has_majority[FIRST] = !restored; has_majority[OTHER] = true;
		leads_to[0] = FIRST; leads_to[1] = OTHER;
		last[FIRST] = 1; enrolled[FIRST] = 1; seen[FIRST] = true; grants[FIRST] = true;
		if
		:: last[OTHER] = 0
		:: last[OTHER] = 1 /* another client's */
		:: !restored -> last[OTHER] = 1; enrolled[OTHER] = 1; seen[OTHER] = true /* the first hello went there, and its welcome was lost */
		fi;
		home = FIRST; link = FIRST; self = 1; claimed = 1; trusts = true; holds = true;
		knows_id = !old_client && has_id[FIRST];
		run client(); run cluster(FIRST); run cluster(OTHER); run operator()
	}
}
