/*
 * A restarted process reopens the replica in its directory, while others may found a cluster.
 *
 * An instance is named by its address, and a set of them is a mask. An address leaves the list
 * while no process runs there, and may return long after the next process has started. An answer
 * is the present list or the cached one, and each judgement picks anew, so answers go back in
 * time. An old answer that names just the running instances, as after a restart in Kubernetes, is
 * the present list. Foundings follow the rules of founding.pml, and partitions have no state here
 * either. Nobody gives up a cluster in its grace period.
 *
 * A later record has more witnesses and ages later, so it is written as the replica stops. It is
 * younger than the grace period until a cluster that started after it grants. Any time may pass
 * between a promise and its use.
 *
 * The address of a process with StaysListed stays in the list after the process ends, until its
 * sandbox ends too. Compose ends both together. A process without the option also stands for
 * release 21f55865. The model leaves out the signs by which an instance sees that the option is
 * false, since safety must not rest on them.
 *
 * An answer that is older than a process that it names can give a second cluster without any
 * resumption. The assumption excludes it only where those that it names could found by it. So
 * resumption is safe with every answer with which founding is. That includes an old answer that
 * lacks only addresses whose process is down.
 */
#include "switches.h"

#ifndef N
#define N 3 /* addresses, up to 4 */
#endif
#define CLUSTERS 3
#ifndef MORE
#define MORE 0 /* events beyond those in init */
#endif
#define NONE 255

#define BIT(p)       (1 << (p))
#define IN(p, set)   (((set) >> (p)) & 1)
#define ADD(p, set)  set = set | BIT(p)
#define DROP(p, set) set = set & ~BIT(p)
#define COUNT(set)   (IN(0, set) + IN(1, set) + IN(2, set) + IN(3, set))
#define COMMITS(c)   (2 * COUNT(hosts[c] & voters[c]) > COUNT(voters[c]))
#define LISTED       (running & ~late)
#define STEP(body)   :: d_step { body; tidy() }
#define EACH(step, p) STEP(step(p, 0)) STEP(step(p, 1)) STEP(step(p, 2)) STEP(step(p, 3))

/* Rules of the record. */
bool accepting_erases;   /* the replica leaves the record before the instance accepts or proposes */
bool accepting_gives_up; /* and a process that waits for a proof no longer does */
bool cluster_has_run;    /* a cluster in its grace period is not recorded */
bool time_is_of_replica; /* a process that waits for a proof leaves the record's time as it is */
bool copy_is_refused;    /* a copy that is put back does not serve */
bool boot_is_same;       /* nor does a record whose time is of another boot */

/* Rules of the promise. */
bool promise_refuses;       /* the proposals that were made on earlier reports */
bool promise_binds;         /* no founding by an answer that lacks the address and may be older than the promise */
bool promise_outlasts;      /* even after the instance has followed another cluster */
bool promise_is_to_process; /* one to a predecessor does not count */
bool promise_is_to_listed;  /* it is made only once an answer has named the process */

/* Rules of the proof by a witness. */
bool witness_is_older;    /* it followed the cluster at the record's time */
bool witness_is_unbroken; /* and ever since */
bool quorum_is_no_proof;  /* a newer instance is no witness, even if its replica has a quorum */

/* Rules of the proof by the list. */
bool record_is_young;  /* younger than the grace period, when the last promise has arrived */
bool all_promise;      /* each listed address has promised */
bool no_other_cluster; /* while it followed that cluster or none */
bool lists_agree;      /* and had the same list */
bool members_are_gone; /* which lacked no member that it knew and that may be running */

/* Rules of the proof by StaysListed. */
bool listed_in_caches;      /* no answer was old enough to lack the address at the record's time */
bool sandbox_is_same;       /* the process runs in the network namespace that the record names */
bool sandbox_is_of_replica; /* a process that waits for a proof does not record its own namespace */
bool all_declare;           /* a process without the option takes the namespace out of the record */
bool unread_is_erased;      /* a process that could not read the record erases it too, or accepts nothing */

/* Assumptions. */
bool list_keeps_address; /* of a process with StaysListed, for as long as its sandbox lasts */
bool directory_is_same;  /* all processes in such a sandbox look for their record in the same place */
bool list_keeps_voters; /* the list drops no running voter that it has named */
bool named_is_listed;   /* a process that is not listed yet gets no answer that names its predecessor */
bool answer_is_younger; /* than the processes that it names, if it lacks a running one and allows a founding */

/* Promises. */
bool one_cluster; /* no two clusters can commit, even if one is in its grace period */
bool no_revival;  /* none can commit after a later one has granted */

byte events;     /* how many more starts and foundings there may be */
byte keeping;    /* the addresses whose directory outlasts a process */
bool may_change; /* the voters may change any number of times, and there is one founding */

byte may_declare; /* the addresses whose processes may have StaysListed */

byte running;
byte late;      /* the processes that are not listed yet */
byte declaring; /* the processes with StaysListed */
byte silent;    /* the addresses that are listed without a process */
byte cached; /* the old answer, or 0 */
byte newer;  /* the processes that were listed after it */
byte bound;  /* those whose promise forbids a founding by it */

byte clusters = 1, ran = 1;
byte follows[N] = NONE;
byte voters[CLUSTERS], hosts[CLUSTERS];
byte unlisted[CLUSTERS];       /* the replicas that the old answer lacks and cannot show to be gone; resuming makes none so */
byte doubting[CLUSTERS];       /* the instances that know of one */
byte offered[CLUSTERS];        /* those that would still accept the proposal */
byte awaited[CLUSTERS] = NONE; /* those that have yet to, or NONE if the founder will start no replica */

byte record[N] = NONE; /* the cluster of the stopped replica in a directory */
byte witnesses[N];     /* the instances that have followed it since the record's time */
byte later[N];         /* the clusters that have started since */
byte apart;            /* the processes that do not write to the directory that may come back */
byte unread;           /* those of them that know where the directory is, but have failed to read it */
byte in_sandbox;       /* the records that name the present sandbox of their address */
byte resuming, witnessed;
byte promised[N];

hidden byte c, d, i, listed;

#define MAY_START (events > (clusters == 1)) /* one event is kept for a founding */
#define DOUBTING  (doubting[0] | doubting[1] | doubting[2])
#define HOSTS(p)  (follows[p] != NONE && IN(p, hosts[follows[p]]))
#define SERVES(p) (HOSTS(p) && IN(p, voters[follows[p]]) && COMMITS(follows[p]))
#define RECORDS(p) (HOSTS(p) && IN(p, keeping & ~apart) && (IN(follows[p], ran) || !cluster_has_run))
#define NAMED(p)  (!IN(p, late) || IN(p, cached) && !named_is_listed)
#define MAY_USE_CACHED ((cached & newer) == 0 || !answer_is_younger)

inline check() {
	CHECK(one_cluster, COMMITS(0) + COMMITS(1) + COMMITS(2) <= 1);
	CHECK(no_revival, !(COMMITS(0) && ran >= BIT(1) || COMMITS(1) && ran >= BIT(2)))
}

inline refuse(p) {
	for (d : 1 .. CLUSTERS - 1) {
		if
		:: IN(p, offered[d]) -> DROP(p, offered[d]); awaited[d] = NONE
		:: else
		fi
	}
}

inline write(p, x) {
	record[p] = x; later[p] = 0; witnesses[p] = 0;
	in_sandbox = in_sandbox & ~BIT(p) | (x == NONE || listed_in_caches && cached && !IN(p, cached) -> 0 : declaring & BIT(p));
	for (i : 0 .. N - 1) { witnesses[p] = witnesses[p] | (i != p && x != NONE && follows[i] == x -> BIT(i) : 0) };
	skip /* a d_step cannot end with a loop */
}

inline stop_resuming(p) { DROP(p, resuming); DROP(p, witnessed); promised[p] = 0 }

/* Instance p follows cluster x, which may be NONE. */
inline follow(p, x) {
	refuse(p);
	if
	:: follows[p] != x && follows[p] != NONE ->
		d = follows[p];
		if
		:: RECORDS(p) -> write(p, d)
		:: else
		fi;
		DROP(p, hosts[d]);
		awaited[d] = (voters[d] == BIT(p) -> NONE : awaited[d]);
		for (i : 0 .. N - 1) { witnesses[i] = (witness_is_unbroken || x == NONE -> witnesses[i] & ~BIT(p) : witnesses[i]) };
		bound = (promise_outlasts -> bound : bound & ~BIT(p))
	:: else
	fi;
	follows[p] = x
}

/* It also learns the voters, and forgets earlier clusters if x has run. */
inline learn(p, x) {
	follow(p, x);
	for (d : 0 .. x) { doubting[d] = (d == x || IN(x, ran) -> doubting[d] & ~BIT(p) : doubting[d]) };
	doubting[x] = doubting[x] | (unlisted[x] & voters[x] -> BIT(p) : 0)
}

inline follow_proposed(p, x) {
	learn(p, x);
	if
	:: IN(p, resuming) && !accepting_gives_up
	:: else ->
		stop_resuming(p);
		if
		:: accepting_erases && (!IN(p, apart) || IN(p, unread) && unread_is_erased) -> write(p, NONE)
		:: else
		fi
	fi
}

inline cache(answer) {
	cached = answer; newer = 0; bound = 0;
	for (d : 0 .. CLUSTERS - 1) { unlisted[d] = 0; doubting[d] = 0 }; skip
}

/* Clears what no later step reads, which keeps the search small. */
inline tidy() {
	if
	:: (cached & ~running) && (in_sandbox & ~cached) == 0 && answer_is_younger && named_is_listed && lists_agree && members_are_gone ||
		events == 0 && !resuming -> cache(0)
	:: else
	fi;
	bound = (events > 0 && bound -> (promise_outlasts && answer_is_younger -> cached : bound) : 0);
	for (c : 0 .. N - 1) {
		if
		:: !MAY_START && !IN(c, resuming) -> write(c, NONE); DROP(c, apart); DROP(c, unread); DROP(c, declaring); DROP(c, silent)
		:: else
		fi
	};
	for (c : 0 .. CLUSTERS - 1) { doubting[c] = doubting[c] & cached }; skip
}

inline list(p) { DROP(p, late); newer = (cached -> newer | BIT(p) : 0) }

inline start(p) { events--; ADD(p, running); DROP(p, silent); list(p) }

/* The process reads the record, if there is one. */
inline restart(p, has_option) {
	start(p);
	resuming = (record[p] == NONE -> resuming : resuming | BIT(p));
	if
	:: has_option ->
		ADD(p, declaring);
		in_sandbox = (sandbox_is_of_replica -> in_sandbox : in_sandbox | resuming & BIT(p))
	:: else -> in_sandbox = (all_declare -> in_sandbox & ~BIT(p) : in_sandbox)
	fi
}

inline end_sandbox(p) { DROP(p, silent); in_sandbox = (sandbox_is_same -> in_sandbox & ~BIT(p) : in_sandbox) }

inline finish(p) {
	follow(p, NONE);
	if
	:: IN(p, resuming) && !time_is_of_replica -> c = record[p]; write(p, c)
	:: else
	fi;
	if
	:: promise_is_to_process -> stop_resuming(p)
	:: else -> DROP(p, resuming)
	fi;
	for (d : 0 .. CLUSTERS - 1) { DROP(p, doubting[d]) };
	silent = silent | declaring & ~late & BIT(p);
	DROP(p, late); DROP(p, running); DROP(p, newer); DROP(p, bound); DROP(p, apart); DROP(p, unread); DROP(p, declaring)
}

#define MAY_PROPOSE(p) (IN(p, LISTED) && clusters < CLUSTERS - may_change && events > 0)

inline propose(p, answer) {
	listed = answer; c = clusters; clusters++; events--;
	voters[c] = BIT(p); unlisted[c] = BIT(p) & newer & ~cached;
	follow_proposed(p, c);
	offered[c] = listed & ~BIT(p); awaited[c] = offered[c]
}

inline agree(p, x) {
	x < clusters && IN(p, offered[x]) ->
	DROP(p, offered[x]); awaited[x] = (awaited[x] == NONE -> NONE : awaited[x] & ~BIT(p));
	follow_proposed(p, x)
}

inline found(p, x) {
	x < clusters && voters[x] == BIT(p) && awaited[x] == 0 ->
	awaited[x] = NONE; hosts[x] = BIT(p);
	for (i : 0 .. N - 1) { later[i] = (record[i] == NONE -> 0 : later[i] | BIT(x)) };
	check()
}

inline adopt(p, x) {
	x < clusters && IN(p, LISTED & ~resuming) && COMMITS(x) ->
	learn(p, x)
}

/* The report of a quorum arrives late. */
inline adopt_late(p, x) {
	IN(x, ran) && IN(p, LISTED & ~resuming) && follows[p] != x ->
	follow(p, x)
}

/* The leader p gives q a vote or takes it. A new replica has a new ID, so a recorded one no longer counts. */
inline change(p, q) {
	p != q && may_change && SERVES(p) && IN(follows[p], ran) && IN(q, LISTED | voters[follows[p]]) ->
	c = follows[p]; voters[c] = voters[c] ^ BIT(q);
	if
	:: IN(q, voters[c] & ~hosts[c]) ->
		learn(q, c); stop_resuming(q); ADD(q, hosts[c]); unlisted[c] = unlisted[c] | BIT(q) & newer & ~cached;
		if
		:: record[q] == c || !IN(q, apart) -> write(q, NONE)
		:: else
		fi
	:: else
	fi;
	learn(p, c); check()
}

/* Instance q receives the report that p is resuming, and answers. */
inline ask(p, q) {
	p != q && IN(p, resuming) && IN(q, running) && (NAMED(p) || !promise_is_to_listed) ->
	if
	:: promise_refuses -> refuse(q)
	:: else
	fi;
	bound = (promise_binds && !IN(p, cached) -> bound | BIT(q) & cached : bound);
	if
	:: follows[q] == record[p] && (IN(q, witnesses[p]) || !witness_is_older || SERVES(q) && !quorum_is_no_proof) -> ADD(p, witnessed)
	:: else
	fi;
	if
	:: IN(p, witnessed) -> promised[p] = 0
	:: else -> promised[p] = promised[p] | (follows[q] == record[p] || follows[q] == NONE || !no_other_cluster -> BIT(q) : 0)
	fi
}

#define PROVES(p, answer) (IN(p, resuming & answer) && ((later[p] & ran) == 0 || !record_is_young) && \
	((answer & ~promised[p]) == BIT(p) || !all_promise))

inline reopen(p) {
	c = record[p]; stop_resuming(p); follow(p, c); write(p, NONE); ADD(p, hosts[c]);
	check()
}

/* The search ends where no further replica can start. */
proctype instance(byte p) provided (events > 0 || clusters > 1 && (resuming || (awaited[1] & awaited[2]) != NONE)) {
end:	do
	STEP(!IN(p, running) && MAY_START -> restart(p, false))
	STEP(IN(p, may_declare & ~running) && MAY_START -> restart(p, true))
	STEP(!IN(p, running | silent) && MAY_START -> restart(p, IN(p, may_declare)); ADD(p, late))
	STEP(IN(p, late) -> list(p))
	STEP(!IN(p, running) && MAY_START && record[p] != NONE && (!IN(p, in_sandbox) || !directory_is_same) -> start(p); ADD(p, apart))
	STEP(IN(p, in_sandbox & ~running) && MAY_START -> start(p); ADD(p, declaring); ADD(p, apart); ADD(p, unread))
	STEP(IN(p, silent) -> end_sandbox(p))
	STEP(IN(p, silent) && !list_keeps_address -> DROP(p, silent))
	STEP(IN(p, running) -> finish(p))
	STEP(RECORDS(p) && !copy_is_refused -> c = follows[p]; write(p, c); ADD(p, apart))
	STEP(!IN(p, running) && !boot_is_same -> c = record[p]; write(p, c))
	STEP(p == 0 -> cache(LISTED | silent))
	STEP(MAY_PROPOSE(p) && silent == 0 -> propose(p, LISTED))
	STEP(MAY_PROPOSE(p) && IN(p, cached) && (cached & (~running | bound | DOUBTING)) == 0 && MAY_USE_CACHED -> propose(p, cached))
	STEP(MAY_PROPOSE(p) && cached == LISTED && (cached & (bound | DOUBTING)) == 0 -> propose(p, cached))
	EACH(agree, p)
	EACH(found, p)
	STEP(SERVES(p) && !IN(follows[p], ran) -> ADD(follows[p], ran); check()) /* the grace period ends */
	EACH(adopt, p)
	EACH(adopt_late, p)
	EACH(change, p)
	EACH(ask, p)
	STEP(IN(p, resuming & witnessed) && NAMED(p) || PROVES(p, LISTED) -> reopen(p))
	STEP(IN(p, resuming & declaring & in_sandbox) -> reopen(p))
	STEP(PROVES(p, cached) && NAMED(p) && (MAY_USE_CACHED || cached != BIT(p) && !lists_agree || (cached & DOUBTING) && !members_are_gone) ->
		reopen(p))
	STEP(PROVES(p, BIT(p)) && !list_keeps_voters -> reopen(p))
	od
}

init {
	atomic {
		RULE(accepting_erases); RULE(accepting_gives_up); RULE(cluster_has_run); RULE(time_is_of_replica);
		RULE(copy_is_refused); RULE(boot_is_same);
		RULE(promise_refuses); RULE(promise_binds); RULE(promise_outlasts); RULE(promise_is_to_process);
		RULE(promise_is_to_listed); RULE(named_is_listed);
		RULE(witness_is_older); RULE(witness_is_unbroken); RULE(quorum_is_no_proof);
		RULE(record_is_young); RULE(all_promise); RULE(no_other_cluster); RULE(lists_agree); RULE(members_are_gone);
		RULE(listed_in_caches); RULE(sandbox_is_same); RULE(sandbox_is_of_replica); RULE(all_declare); RULE(unread_is_erased);
		RULE(list_keeps_voters); RULE(answer_is_younger); RULE(list_keeps_address); RULE(directory_is_same);
		PROMISE(one_cluster); PROMISE(no_revival);
		if /* The first cluster runs. Each case spends the size of the search on something else. */
		:: running = 3; voters[0] = 2; keeping = 1; may_declare = 1; events = 3; may_change = true
		:: running = 3; voters[0] = 1; keeping = 3; may_declare = 1; events = 4
		:: running = 3; voters[0] = 1; keeping = 1; may_declare = 1; events = 3; cached = 2; newer = 1; unlisted[0] = 1; doubting[0] = 2
		:: running = 7; voters[0] = 1; keeping = 1; may_declare = 1; events = 3
		:: running = 7; voters[0] = 7; keeping = 7; may_declare = 3; events = 3
		fi;
		events = events + MORE;
		hosts[0] = running;
		declaring = may_declare;
		d_step { for (i : 0 .. N - 1) { follows[i] = (IN(i, running) -> 0 : NONE) }; skip };
		run instance(0); run instance(1); run instance(2);
#if N > 3
		run instance(3)
#endif
	}
}
