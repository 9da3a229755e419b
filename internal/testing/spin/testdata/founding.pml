/*
 * Founding among identical instances, from a list that is true but whose answers may be old.
 *
 * Instances are numbered in the order in which they are listed, and a set of them is a mask. The
 * process of the next instance may already run for any time before it is listed. A restart is a
 * new instance at the address of one that has ended. The time of an answer is the number of
 * instances that had been listed, and each judgement picks one anew, so answers go back in time.
 * An answer that names the dead only delays a founding, since they do not answer.
 * A judgement reads all reports at once: if all accept, each report held at that moment.
 *
 * Partitions have no state: any message may fail to arrive, and whoever is unlisted is silent. So
 * any quorum may go unreported, and a cluster counts as able to commit while a quorum of its
 * replicas runs. Any instance may found, not only the lowest. One that gives up takes no further
 * step, and its proposal may still be accepted.
 */
#include "switches.h"

#define N 4 /* instances */
#ifndef ADDRESSES
#define ADDRESSES 3
#endif
#define CLUSTERS 3
#ifndef CHANGES
#define CHANGES 2
#endif
#ifndef ENDS
#define ENDS 2
#endif
#ifndef EVENTS
#define EVENTS 4 /* foundings and changes together */
#endif
#define NONE 255

#define BIT(p)       (1 << (p))
#define IN(p, set)   (((set) >> (p)) & 1)
#define COUNT(set)   (IN(0, set) + IN(1, set) + IN(2, set) + IN(3, set))
#define KNOWS(p, c)  knows[(p) * CLUSTERS + (c)]
#define VOTERS(c, v) voters[(c) * (CHANGES + 1) + (v) - 1]
#define CURRENT(c)   VOTERS(c, version[c])
#define COMMITS(c)   (2 * COUNT(hosts[c] & CURRENT(c)) > COUNT(CURRENT(c)))
#define EACH(step, p) \
	:: d_step { step(p, 0) } :: d_step { step(p, 1) } :: d_step { step(p, 2) } :: d_step { step(p, 3) }

/* Rules. */
bool all_answer;            /* each listed address answers */
bool lists_agree;           /* and has the list of the founder */
bool shared_is_later;       /* its own, or a shared one that names a running instance which its own lacks */
bool answerer_is_listed;    /* no instance that answers is missing from that list */
bool reports_are_judged;    /* the clusters that others report count, and not only the founder's */
bool every_voter_counts;    /* each known voter answers or is gone, even if the rest is no quorum */
bool answer_is_later;       /* an unlisted voter is gone only by an answer that is known to be later than it */
bool age_is_of_voter;       /* the 30 s count from learning of the voter, not from a sighting of its address */
bool age_is_from_listing;   /* or from an answer that named it, and not from the start of its process */
bool member_is_listed;      /* the leader adds no instance that the list has yet to name */
bool order_is_of_voter;     /* the answer that lacked an address which is listed now is one that the voter got */
bool refusal_is_no_proof;   /* a refused connection does not show that the answer is later */
bool needs_no_sighting;     /* a voter that no answer has named can be gone too */
bool all_accept;            /* the founder starts its replica only when all have accepted */
bool report_is_compared;    /* an instance refuses if its cluster, members or replica changed, or it saw a quorum */
bool accepting_stops;       /* it stops its replica before it accepts */
bool earlier_is_reported;   /* it reports each cluster until it has seen a quorum of a later one */
bool later_is_reported;     /* even if it goes back to an earlier one */
bool founder_still_follows; /* a founder that has followed another cluster since starts no replica */
bool never_runs_twice;      /* a directory that comes back does not serve, except with a proof: see resumption.pml */

/* Assumptions. */
bool list_keeps_voters; /* the list drops no running voter that it has named; dropping.pml does without this */
bool lists_meet;        /* there are no two groups with a list each */
bool answer_is_younger; /* an instance gets no answer that names its predecessor at the address */

/* Promises. */
bool one_cluster; /* only the cluster that started last can commit, and none starts after a later one */
bool can_found;   /* instances that all reach each other and have the present list may found */

byte started;            /* the number of instances that have been listed */
byte running;            /* includes a process that is not listed yet */
byte early;              /* those whose age counts from before they were listed */
byte ended[N] = NONE;    /* the time of its end */
byte previous[N] = NONE; /* the instance that had its address before */
byte reused, unseen;     /* the ended whose address is taken again, and those that no answer has named */
byte knows[N * CLUSTERS]; /* the version of the members that an instance reports, or 0 */

byte clusters, changes;
byte ran, newest;       /* the clusters that have started, and the last of them */
byte version[CLUSTERS], voters[CLUSTERS * (CHANGES + 1)];
byte hosts[CLUSTERS];   /* the instances that run a replica */
byte left[CLUSTERS];    /* the ended whose directory may come back */
byte offered[CLUSTERS]; /* those that would still accept the proposal */
byte awaited[CLUSTERS] = NONE; /* those that have yet to, or NONE if the founder will start no replica */

hidden byte c, d, i, listed, asked, gone, latest, members, allowed;

#define FOUNDER(c)    VOTERS(c, 1)
#define MAY_CHANGE    (changes < CHANGES && clusters + changes < EVENTS)
#define MAY_FOUND     (clusters < CLUSTERS && clusters + changes < EVENTS)
#define MAY_END(p)    (p < started && IN(p, running) && started - COUNT(running & ~BIT(started)) < ENDS)
#define LEFT_BY(p, t) (ended[p] <= (t))

/* An answer before that of time t named the address of p, for its predecessor. */
#define SEEN_BEFORE(p, t) (p >= t && previous[p] != NONE && LEFT_BY(previous[p], t))

/*
 * Instance p takes the listed answer in place of its own, which is from its start and so lacks those after it. Any
 * instance may share, and the conditions that guard against wrong lists are left out.
 */
#define TAKES(p) (COUNT(listed) > 1 && (((listed & running) >> (p + 1)) != 0 || !shared_is_later))

/* The report of p no longer holds, so it refuses the proposals that were made on it. */
inline refuse(p) {
	for (d : 0 .. CLUSTERS - 1) {
		if
		:: IN(p, offered[d]) -> offered[d] = offered[d] & ~BIT(p); awaited[d] = (all_accept -> NONE : awaited[d])
		:: else
		fi
	}
}

inline report_changes(p) {
	if
	:: report_is_compared -> refuse(p)
	:: else
	fi
}

/* Instance p follows cluster x. The last argument says whether it forgets another cluster d. */
inline follow(p, x, stops, forgets) {
	report_changes(p);
	for (d : 0 .. CLUSTERS - 1) {
		if
		:: d != x ->
			hosts[d] = (stops -> hosts[d] & ~BIT(p) : hosts[d]);
			KNOWS(p, d) = (forgets -> 0 : KNOWS(p, d));
			awaited[d] = (FOUNDER(d) == BIT(p) && founder_still_follows -> NONE : awaited[d])
		:: else
		fi
	}
}

/* Instance p hears of version v from a replica of x that has a quorum. */
inline learn(p, x, v) {
	follow(p, x, true, (d < x || !later_is_reported));
	KNOWS(p, x) = (KNOWS(p, x) < v -> v : KNOWS(p, x))
}

inline check_one() {
	for (d : 0 .. clusters - 1) { CHECK(one_cluster, d == newest || !COMMITS(d)) }; skip
}

/* Sets allowed if p may found by an answer of time t, and asked to those that must accept. */
inline judge(p, t) {
	listed = 0;
	for (i : 0 .. t - 1) { listed = (LEFT_BY(i, t) -> listed : listed | BIT(i)) };
	for (i : t .. N - 1) { /* the answer names the address, and another instance has it now */
		if
		:: IN(i, running) && previous[i] < t && ended[previous[i]] >= t && (!answer_is_younger || (!lists_agree && i != p) || TAKES(i)) ->
			listed = listed & ~BIT(previous[i]) | BIT(i)
		:: else
		fi
	};
	listed = (lists_meet -> listed : listed & (p % 2 -> 10 : 5));
	listed = (list_keeps_voters -> listed : listed & (~hosts[newest] | BIT(p)));
	asked = (all_answer -> listed : listed & BIT(p));

	gone = 0;
	for (i : 0 .. started - 1) {
		if
		:: IN(i, listed)
		:: else ->
			if
			:: LEFT_BY(i, t) && !IN(i, unseen) -> gone = gone | BIT(i) /* what the rules establish; the other cases lack one */
			:: i < t && IN(i, running) && !list_keeps_voters -> gone = gone | BIT(i)
			:: i >= t && !answer_is_later -> gone = gone | BIT(i)
			:: i == t && IN(i, early) -> gone = gone | BIT(i)
			:: SEEN_BEFORE(i, t) && !age_is_of_voter -> gone = gone | BIT(i)
			:: SEEN_BEFORE(i, t) && COUNT(listed) > 1 && (listed >> previous[i]) > 0 && !order_is_of_voter -> gone = gone | BIT(i)
			:: !IN(i, running | reused) && !refusal_is_no_proof -> gone = gone | BIT(i)
			:: else
			fi
		fi;
		if /* its address answers without the replica of its predecessor */
		:: previous[i] != NONE && IN(i, (answerer_is_listed -> asked : running)) -> gone = gone | BIT(previous[i])
		:: else
		fi
	};

	gone = gone | (t == started -> BIT(t) : 0); /* no age protects a member that the present list has yet to name */

	allowed = IN(p, listed) && (asked & ~running) == 0;
	for (c : 0 .. clusters - 1) {
		latest = 0;
		for (i : 0 .. N - 1) {
			latest = (IN(i, asked) && (i == p || reports_are_judged) && KNOWS(i, c) > latest -> KNOWS(i, c) : latest)
		};
		if
		:: latest > 0 ->
			members = VOTERS(c, latest);
			allowed = allowed && ((members & ~gone & ~asked) == 0 ||
				(!every_voter_counts && 2 * COUNT(members & ~gone & (~asked | hosts[c])) <= COUNT(members)))
		:: else
		fi
	}
}

inline run_unlisted(p) { running = running | BIT(p); early = (age_is_from_listing -> 0 : early | BIT(p)) }

/* The list names p, whose process starts now at the latest. */
inline start(p) { started++; running = running | BIT(p) }

inline restart(p, q) {
	p == started && reused == 0 && ended[q] != NONE ->
	start(p); previous[p] = q; reused = reused | BIT(q);
	for (c : 0 .. clusters - 1) {
		if
		:: IN(q, left[c] & CURRENT(c)) ->
			CURRENT(c) = CURRENT(c) & ~BIT(q) | BIT(p); hosts[c] = hosts[c] | BIT(p); KNOWS(p, c) = version[c]
		:: else
		fi
	};
	check_one()
}

inline finish(p) {
	running = running & ~BIT(p); ended[p] = started; refuse(p);
	for (c : 0 .. CLUSTERS - 1) {
		left[c] = (never_runs_twice -> 0 : left[c] | hosts[c] & BIT(p));
		hosts[c] = hosts[c] & ~BIT(p); KNOWS(p, c) = 0;
		awaited[c] = (FOUNDER(c) == BIT(p) -> NONE : awaited[c])
	};
	skip /* a d_step cannot end with a loop */
}

/* Instance p judges by an answer in which q is the last to have started. */
inline propose(p, q) {
	IN(p, running) && q < started && (p <= q || previous[p] != NONE) && MAY_FOUND ->
	judge(p, q + 1);
	CHECK(can_found, allowed || q + 1 < started);
	if
	:: allowed ->
		c = clusters; clusters++;
		follow(p, c, true, !earlier_is_reported);
		version[c] = 1; FOUNDER(c) = BIT(p); KNOWS(p, c) = 1;
		offered[c] = asked & ~BIT(p); awaited[c] = (all_accept -> offered[c] : 0)
	:: else
	fi
}

inline agree(p, x) {
	x < clusters && IN(p, offered[x]) ->
	offered[x] = offered[x] & ~BIT(p); awaited[x] = (awaited[x] == NONE -> NONE : awaited[x] & ~BIT(p));
	follow(p, x, accepting_stops, !earlier_is_reported); KNOWS(p, x) = 1
}

inline found(p, x) {
	x < clusters && FOUNDER(x) == BIT(p) && awaited[x] == 0 ->
	CHECK(one_cluster, x >= newest);
	awaited[x] = NONE; newest = x; ran = ran | BIT(x); hosts[x] = BIT(p); learn(p, x, 1);
	check_one()
}

#define SERVES(p) (clusters > 0 && IN(p, hosts[newest] & CURRENT(newest)) && COMMITS(newest))

/* An instance cannot tell whether its own cluster ever ran, so it adopts any that is running. */
inline adopt(p, q) {
	p != q && IN(p, running) && SERVES(q) ->
	report_changes(q); learn(p, newest, KNOWS(q, newest))
}

/* The report of a quorum arrives late, at an instance that has seen none of a later cluster. */
inline adopt_late(p, x) {
	x < newest && IN(x, ran) && KNOWS(p, x) > 0 ->
	learn(p, x, 1)
}

/* The leader p adds or removes q. Only the leader is sure to learn that the change is committed. */
inline change(p, q) {
	p != q && MAY_CHANGE && SERVES(p) && IN(q, running | CURRENT(newest)) && (q < started || !member_is_listed) ->
	members = CURRENT(newest) ^ BIT(q);
	if
	:: IN(q, members) -> learn(q, newest, version[newest]); hosts[newest] = hosts[newest] | BIT(q)
	:: else
	fi;
	changes++; version[newest]++; CURRENT(newest) = members;
	learn(p, newest, version[newest])
}

/* The search ends where no further cluster can start. */
proctype instance(byte p) provided (MAY_FOUND || (awaited[0] & awaited[1] & awaited[2]) != NONE || !never_runs_twice) {
end:	do
	:: d_step { p == started && !IN(p, running) -> run_unlisted(p) }
	:: d_step { p == started && started - COUNT(reused) < ADDRESSES -> start(p) }
	EACH(restart, p)
	:: d_step { MAY_END(p) -> finish(p) }
	:: d_step { MAY_END(p) && !needs_no_sighting -> finish(p); unseen = unseen | BIT(p) }
	:: d_step { /* A replica stops and its instance goes on. With the rule, no judgement depends on that. */
		IN(p, hosts[newest]) && !every_voter_counts -> hosts[newest] = hosts[newest] & ~BIT(p); report_changes(p)
	}
	EACH(propose, p)
	EACH(agree, p)
	EACH(found, p)
	EACH(adopt, p)
	EACH(adopt_late, p)
	EACH(change, p)
	od
}

init {
	atomic {
		RULE(all_answer); RULE(lists_agree); RULE(shared_is_later); RULE(answerer_is_listed);
		RULE(reports_are_judged); RULE(every_voter_counts);
		RULE(answer_is_later); RULE(age_is_of_voter); RULE(order_is_of_voter); RULE(refusal_is_no_proof); RULE(needs_no_sighting);
		RULE(age_is_from_listing); RULE(member_is_listed);
		RULE(all_accept); RULE(report_is_compared); RULE(accepting_stops);
		RULE(earlier_is_reported); RULE(later_is_reported); RULE(founder_still_follows); RULE(never_runs_twice);
		RULE(list_keeps_voters); RULE(lists_meet); RULE(answer_is_younger);
		PROMISE(one_cluster); PROMISE(can_found);
		run instance(0); run instance(1); run instance(2); run instance(3)
	}
}
