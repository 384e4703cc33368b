/* A model of the lease, failsafe mode and resumption, for spin. The proofs that it checks stand at the heads of
   failover/succession.py, lease/failsafe.py and outage/resumption.py in pgctl/ha, and test_failsafe_model.py runs it.

   Invariants (see `begin_lease` and `resume`):
   - At most one member has a lease. A server accepts writes only under a lease, which is the fence's job.
   - No member gets a lease while another one's primary has outlived its lease, because it had no fence.
   - A member that resumes without the DCS is the last one that was promoted.

   There are no clocks. A lease may end at any moment, and the lock and the promises that guard it end no earlier. Each action
   is one step, and a member may stall between two steps for as long as it likes.

   Some things need no action. If the DCS is away or rejects writes, the actions that use it do not happen, and requests never
   arrive. A promise that outlasts the lease, or is made in a round that fails, only keeps its member from acting. In a
   handover a lease ends, and then the promises do. WAL and /sync are left out.

   To read a counterexample:
       spin -DSCENARIO=members_change -DWITHOUT=new_leader_writes_list -run -bfs failsafe.pml
       spin -DSCENARIO=members_change -DWITHOUT=new_leader_writes_list -t failsafe.pml */

/* Each scenario adds one kind of disturbance to lost answers, late requests and stalls. */
mtype:Scenario = {
    members_change,  /* the leaders add the member C to /failsafe, and remove it */
    settings_change, /* an operator changes ttl and failsafe_mode, and hosts boot */
    fence_is_lost    /* a pause disarms the fence of A, or that fence dies */
};

/* These are the conditions of the proofs. WITHOUT names one that is left out, and an invariant must then fail. */
mtype:Condition = {
    nothing,
    only_listed_members_run,
    lock_request_names_revision,
    new_leader_writes_list,
    list_is_forgotten_with_lease,
    unconfirmed_members_are_asked,
    all_members_promise,
    no_attempt_during_promise,
    boot_leaves_member_bound,
    boot_waits_for_published_ttl,
    leader_asks_for_published_ttl,
    lowered_ttl_counts_at_once,
    record_goes_before_attempt,
    record_goes_before_list_changes,
    checksum_covers_promotion,
    predecessors_server_is_asked,
    silence_after_pause_proves_nothing,
    all_members_vouch
};
#ifndef WITHOUT
#define WITHOUT nothing
#endif
#define holds(condition) (WITHOUT != condition)

#define A 0
#define B 1
#define C 2
#define NOBODY 3

/* A set of members is a bit mask. */
#define only(member) (1 << (member))
#define has(set, member) (((set) & only(member)) != 0)
#define A_AND_B 3
#define EVERYBODY 7

/* These are the lengths of a promise. OFF stands for failsafe_mode: false. */
#define OFF 0
#define SHORT 1
#define LONG 2
#define max(a, b) ((a) > (b) -> (a) : (b))
#define min(a, b) ((a) < (b) -> (a) : (b))

/* --- the state ------------------------------------------------------------------------------------------------------- */

byte lock = A;             /* /leader */
byte listed = A_AND_B;     /* /failsafe */
byte promoted = A;         /* /promotion */
byte configured = LONG;    /* ttl in /config */
byte published = LONG;     /* failsafe_ttl in /status */

/* The primary of A continues after its lease unless its fence is `armed`. The others know of a pause by its key. */
mtype:Fence = { armed, disarmed_by_pause, dead };
mtype:Fence fence = armed;
bool outlives_lease;

/* leader_record.checksum, but for /promotion (see `promote`). It is never 0, which stands for no record. */
#define checksum(leader) (1 + (leader) + 3 * listed)

mtype:Lease = { no_lease, by_dcs, by_promises };
mtype:Attempt = { idle, elected, awaits_answer };

typedef Member {
    mtype:Lease lease = no_lease;
    byte rests_on;          /* the members whose promises its lease rests on */
    byte ttl = LONG;        /* failsafe.promise_ttl */
    byte asks;              /* Topology.stored with Topology.unconfirmed; empty until it has written /failsafe */
    bool has_written;       /* Topology.written_upon is set */

    bool has_booted;        /* it has forgotten its last promise */
    mtype:Attempt attempt = idle;

    /* These requests are on their way, and name the present revision of /failsafe. */
    bool lock_request;
    byte list_request;

    /* The leader record is on its disk. */
    byte vouches_for;       /* a standby's checksum */
    byte record_lists;      /* a leader's LeaderRecord.members */
    byte record_state;      /* a leader's checksum */
    byte expects[3]         /* a leader's LeaderRecord.expected_states */
};
Member member[3];
byte other;  /* the variable of `each_other` */

#define my member[me]
#define each_other for (other : A .. C)
#define all(test) (test(A) && test(B) && test(C))
#define is_in_a_cycle (my.attempt != awaits_answer)

/* failsafe.promise_left. After a boot a member waits for as long as the DCS says that a promise can last. */
#define longest_promise (holds(boot_waits_for_published_ttl) -> max(configured, published) : configured)
#define wait_after_boot (holds(boot_leaves_member_bound) -> longest_promise : OFF)
#define is_free_of(leader) (!has(member[leader].rests_on, me) || (my.has_booted && wait_after_boot < member[leader].ttl))
#define is_free (all(is_free_of) || !holds(no_attempt_during_promise))

/* --- steps that several actions share -------------------------------------------------------------------------------- */

inline begin_lease(kind) {
    my.lease = kind;
    my.rests_on = 0;
    each_other { assert(other == me || member[other].lease == no_lease) };
    assert(me == A || !outlives_lease);
    if
    :: me == A -> fence = armed; outlives_lease = false
    :: else
    fi
}

inline forget_list() { my.asks = 0; my.has_written = false }

inline end_cycle(who) { member[who].attempt = idle }

/* reconcile.election_revisions: a request for the lock names the revisions of /config and /failsafe. */
inline void_elections() {
    each_other {
        if
        :: holds(lock_request_names_revision) -> member[other].lock_request = false; end_cycle(other)
        :: else
        fi
    }
}

/* This removes the record only if it names this member as the leader. */
inline remove_own_record() {
    my.record_lists = 0;
    my.record_state = 0;
    each_other { my.expects[other] = 0 }
}

inline remove_record() { my.vouches_for = 0; remove_own_record() }

/* SharedPromise.accept. Driver._stop_vouching then keeps the member from acting on an earlier election. */
#define may_promise(who) (member[who].lease == no_lease && member[who].attempt != awaits_answer)
inline promise(who) {
    my.rests_on = my.rests_on | only(who);
    member[who].has_booted = false;
    end_cycle(who)
}

inline lead_by_promises() {
    begin_lease(by_promises);
    end_cycle(me);
    each_other {
        if
        :: other != me && has(my.asks, other) && (other != B || holds(all_members_promise)) -> promise(other)
        :: else
        fi
    }
}

/* --- time passes, and hosts fail ------------------------------------------------------------------------------------- */

/* SharedLease, and failsafe.observe */
inline lease_ends() {
    my.lease != no_lease ->
    printf("the lease of %c ends\n", 'A' + me);
    if
    :: my.lease == by_dcs || holds(list_is_forgotten_with_lease) -> forget_list()
    :: else
    fi;
    outlives_lease = outlives_lease || (me == A && fence != armed);
    my.lease = no_lease;
    my.rests_on = 0
}

/* No member is in an election then: one that stalls through a whole leadership is safe only by the fence. */
#define is_idle(who) (member[who].attempt == idle && !member[who].lock_request)
inline lose_fence(how) {
    SCENARIO == fence_is_lost && me == A && my.lease == by_dcs && fence == armed && all(is_idle) ->
    printf("A loses its fence\n");
    fence = how
}

inline stop_primary() {
    me == A && outlives_lease ->
    printf("the primary of A stops\n");
    outlives_lease = false
}

inline lock_expires() {
    lock == me && my.lease != by_dcs ->
    printf("the lock of %c expires\n", 'A' + me);
    lock = NOBODY
}

/* SharedPromise.load. The record stays, and so do the requests that are on their way. */
inline boot() {
    SCENARIO == settings_change && my.lease == no_lease && !all(is_free_of) ->
    printf("%c boots\n", 'A' + me);
    my.has_booted = true
}

inline change_settings(ttl) {
    SCENARIO == settings_change && configured != ttl ->
    printf("the operator sets the ttl to %d\n", ttl);
    configured = ttl;
    void_elections()
}

/* --- elections ------------------------------------------------------------------------------------------------------- */

/* leader_records.update, on a standby */
inline see_leader() {
    is_in_a_cycle && lock != NOBODY && lock != me && my.lease == no_lease ->
    printf("%c sees the leader %c\n", 'A' + me, 'A' + lock);
    end_cycle(me);
    forget_list();
    remove_record();
    my.vouches_for = (has(listed, lock) -> checksum(lock) : 0)
}

/* succession.objection. It is a premise that a primary answers if its fence has died, and that one which is silent after a
   pause has stopped or answers by the deadline for doubts. So a silent predecessor is awaited here until it answers. */
#define is_seen_running(is_answered) (is_answered && outlives_lease && holds(predecessors_server_is_asked))
#define is_in_doubt(is_answered) \
    (!is_answered && fence == disarmed_by_pause && holds(silence_after_pause_proves_nothing))
#define passes_gate(is_answered) (me == A || !(is_seen_running(is_answered) || is_in_doubt(is_answered)))

/* The rules race.20 and race.85, or the guard `keep_lock` for a leader by promises. Also leader_records.is_outdated. */
inline see_no_leader(is_answered) {
    is_in_a_cycle && lock == NOBODY && (is_answered || fence == disarmed_by_pause) ->
    printf("%c sees no leader\n", 'A' + me);
    end_cycle(me);
    if
    :: my.lease == no_lease -> forget_list(); remove_own_record()
    :: else
    fi;
    if
    :: is_free && passes_gate(is_answered) && (has(listed, me) || !holds(only_listed_members_run)) -> my.attempt = elected
    :: else
    fi
}

/* leadership.acquire, after Driver._stop_vouching. The record of a leader stays (leader_records.survives). */
inline request_lock() {
    my.attempt == elected ->
    printf("%c requests the lock\n", 'A' + me);
    my.vouches_for = (holds(record_goes_before_attempt) -> 0 : my.vouches_for);
    my.attempt = awaits_answer;
    my.lock_request = true
}

/* SharedPromise.end_attempt, without an answer. The request may still arrive. */
inline give_up_waiting() {
    my.attempt == awaits_answer ->
    printf("%c gets no lock\n", 'A' + me);
    end_cycle(me)
}

/* ClusterStore.hold_leader */
inline lock_request_arrives() {
    my.lock_request && lock == NOBODY ->
    printf("the request of %c creates the lock\n", 'A' + me);
    lock = me;
    my.lock_request = false;
    if
    :: my.attempt == awaits_answer -> end_cycle(me); begin_lease(by_dcs)
    :: else
    fi
}

/* The guard `keep_lock`, for a lock that names this member */
inline reclaim_lock() {
    is_in_a_cycle && lock == me && my.lease != by_dcs && is_free ->
    printf("%c reclaims the lock\n", 'A' + me);
    end_cycle(me);
    if
    :: my.lease == no_lease -> forget_list(); remove_record()
    :: else
    fi;
    begin_lease(by_dcs)
}

/* timeline_claim.claim_and_promote. /promotion never has the same value twice, so no later reading has a checksum that exists
   now. These are marked as outdated, and one that a leader expects in vain can never match. */
#define OUTDATED 32
#define UNMATCHED 64
#define outdated(sum) ((sum) != 0 -> (sum) | OUTDATED : 0)
inline outdate_expectation(leader, who) {
    if
    :: member[leader].expects[who] == member[who].vouches_for -> member[leader].expects[who] = outdated(member[who].vouches_for)
    :: else -> member[leader].expects[who] = (member[leader].expects[who] != 0 -> UNMATCHED : 0)
    fi
}
inline promote() {
    my.lease == by_dcs && promoted != me ->
    printf("%c is promoted\n", 'A' + me);
    promoted = me;
    remove_own_record();
    if
    :: holds(checksum_covers_promotion) ->
        each_other {
            outdate_expectation(A, other);
            outdate_expectation(B, other);
            outdate_expectation(C, other);
            member[other].vouches_for = outdated(member[other].vouches_for);
            member[other].record_state = (member[other].record_state != 0 -> UNMATCHED : 0)
        }
    :: else
    fi
}

/* --- a leader with the DCS: reconcile.leader_routine ----------------------------------------------------------------- */

/* To keep the search short, C goes no further than its promotion. */
#define is_primary_with_lock (my.lease == by_dcs && promoted == me && me != C)

/* failsafe.observe, and failsafe.promise_ttl */
#define ttl_as_read (configured == OFF || holds(lowered_ttl_counts_at_once) -> min(configured, published) : published)
inline read_settings() {
    is_primary_with_lock ->
    printf("%c reads the settings\n", 'A' + me);
    my.ttl = (holds(leader_asks_for_published_ttl) -> ttl_as_read : configured)
}

/* reconcile.write_failsafe_key, for /status */
inline publish_ttl(is_answered) {
    is_primary_with_lock && published != configured ->
    printf("%c publishes the ttl\n", 'A' + me);
    my.ttl = (is_answered -> configured : ttl_as_read);
    published = configured
}

/* reconcile.write_failsafe_key, and failsafe.after_failure */
inline write_list(members) {
    is_primary_with_lock && has(members, me) && (members == listed || SCENARIO == members_change) &&
    (members != listed || !my.has_written) && (members != listed || holds(new_leader_writes_list)) ->
    printf("%c sends the list %d\n", 'A' + me, members);
    if
    :: members != my.record_lists && holds(record_goes_before_list_changes) -> remove_record()
    :: else
    fi;
    my.asks = (my.asks != 0 && holds(unconfirmed_members_are_asked) -> my.asks | members : my.asks);
    my.has_written = true;
    my.list_request = members
}

/* ClusterStore.write_failsafe. The new revision voids whatever names the old one. */
inline list_request_arrives() {
    my.list_request != 0 ->
    printf("the list of %c arrives\n", 'A' + me);
    listed = my.list_request;
    each_other { member[other].list_request = 0 };
    void_elections()
}

/* failsafe.observe */
inline read_own_list() {
    is_primary_with_lock && (my.has_written || !holds(new_leader_writes_list)) && my.list_request == 0 && has(listed, me) ->
    printf("%c reads the list\n", 'A' + me);
    my.ttl = ttl_as_read;
    my.asks = listed
}

/* leader_records.update, on a leader that `_is_settled` */
inline write_record() {
    is_primary_with_lock && my.asks == listed && my.list_request == 0 ->
    printf("%c writes its record\n", 'A' + me);
    remove_record();
    my.record_lists = listed;
    my.record_state = checksum(me);
    each_other { my.expects[other] = (other != me && has(listed, other) -> my.record_state : 0) }
}

/* --- a leader without the DCS ---------------------------------------------------------------------------------------- */

/* The rule cut.12, and leader_records._record_after_round */
#define promises(who) (who == me || !has(my.asks, who) || may_promise(who))
inline extend_lease() {
    is_in_a_cycle && my.lease != no_lease && my.asks != 0 && my.ttl != OFF && all(promises) ->
    printf("%c extends its lease by promises\n", 'A' + me);
    lead_by_promises();
    my.record_state = (my.record_state != 0 -> my.record_state : checksum(me));
    my.record_lists = my.asks;
    each_other {
        if
        :: !has(my.rests_on, other) -> my.expects[other] = 0
        :: has(my.rests_on, other) && member[other].vouches_for != 0 -> my.expects[other] = member[other].vouches_for
        :: else -> my.expects[other] = (my.expects[other] != 0 -> my.expects[other] : my.record_state)
        fi
    }
}

/* The rule cut.45, and leadership.resume */
#define vouches(who) (who == me || !has(my.record_lists, who) || \
    (may_promise(who) && (member[who].vouches_for == my.expects[who] || !holds(all_members_vouch))))
inline resume() {
    is_in_a_cycle && my.lease == no_lease && my.record_lists != 0 && my.ttl != OFF && is_free && all(vouches) ->
    printf("%c resumes\n", 'A' + me);
    assert(promoted == me);
    my.asks = my.record_lists;
    lead_by_promises()
}

/* --- all of it ------------------------------------------------------------------------------------------------------- */

#define step(action) d_step { action; other = 0 }  /* so that states do not differ by that variable alone */

proctype agent(byte me) {
    do
    :: step(lease_ends())
    :: step(lock_expires())
    :: step(boot())
    :: step(lose_fence(disarmed_by_pause))
    :: step(lose_fence(dead))
    :: step(stop_primary())

    :: step(see_leader())
    :: step(see_no_leader(true))
    :: step(see_no_leader(false))
    :: step(request_lock())
    :: step(give_up_waiting())
    :: step(lock_request_arrives())
    :: step(reclaim_lock())
    :: step(promote())

    :: step(read_settings())
    :: step(publish_ttl(true))
    :: step(publish_ttl(false))
    :: step(write_list(A_AND_B))
    :: step(write_list(EVERYBODY))
    :: step(list_request_arrives())
    :: step(read_own_list())
    :: step(write_record())

    :: step(extend_lease())
    :: step(resume())
    od
}

/* A is the primary, and has yet to write /failsafe. */
init {
    atomic {
        member[A].lease = by_dcs;
        run agent(A);
        run agent(B);
        if
        :: SCENARIO != settings_change && SCENARIO != fence_is_lost -> run agent(C)
        :: else
        fi
    };
    do
    :: step(change_settings(OFF))
    :: step(change_settings(SHORT))
    :: step(change_settings(LONG))
    od
}
