"""A job is under way: the server is being started, stopped, promoted, rewound or cloned.

The guards still apply, but the agent begins no other job until this one ends. It interrupts a job if the lease that it needs
is lost, if it delays a failover, and for `pgctl reinit --force`. `pgctl explain` shows how far the job is.

A job that runs beside the server gets these rules too, except the last. Examples are the preparation of an upgrade, and the
checkpoint before a primary stops. If no rule applies, the member's situation decides as it would without the job. If its
rule needs a job of its own, the one under way is interrupted first (`job.40`).

A job that gives up the data here, by a rewind or a new clone, needs evidence that another member has its commits. Until
then it is held back (`job.45`), and `pgctl status` says what it waits for.
"""

from pgctl.ha.actions import failsafe, lead, server_jobs, standby, switchover, waiting
from pgctl.ha.facts import creation, jobs, leadership, server
from pgctl.ha.rules import waits
from pgctl.ha.types.rule import local_rule, rule

JOB = (
    # This comes first, because no other rule extends the lease by the members' promises while a job owns the server.
    local_rule(
        "job.05",
        "failsafe mode allows this member to stay the leader: let the job continue",
        [server.members_agree, jobs.busy],
        failsafe.stay_primary_and_wait,
    ),
    local_rule(
        "job.10",
        "the lease is lost, and the promotion is not final yet: cancel it",
        [jobs.promotion_revocable, server.lease_lost],
        server_jobs.cancel,
    ),
    local_rule(
        "job.20",
        "the lease is lost, and the server is starting as a primary: cancel the start",
        [jobs.starting_as_primary, server.lease_lost],
        server_jobs.cancel,
    ),
    rule(
        "job.22",
        "another member has created the cluster meanwhile: stop creating it here",
        [jobs.bootstrapping, creation.initialized],
        server_jobs.cancel_bootstrap,
    ),
    rule(
        "job.23",
        "another member has data, so the cluster exists: stop creating it here",
        [jobs.bootstrapping, creation.data_elsewhere],
        server_jobs.cancel_bootstrap,
    ),
    rule(
        "job.25",
        "the primary has been starting for too long, and another member can take over: cancel the start",
        [jobs.primary_start_overdue, leadership.candidate_available],
        lead.cancel_to_give_way,
    ),
    rule(
        "job.26",
        "the promotion takes too long, and another member could accept writes at once: cancel it",
        [leadership.promotion_overdue],
        lead.cancel_to_give_way,
    ),
    # The stopping server may still wait for its archiver, but that need not delay the next leader.
    rule(
        "job.27",
        "the server is shut down to hand over: release the leader lock once another member has all WAL",
        [
            server.handing_over,
            server.nearly_stopped,
            server.holds_lock,
            leadership.candidate_expected,
        ],
        switchover.hand_over,
        waits.for_last_wal,
    ),
    local_rule(
        "job.30",
        "a forced reinitialize is requested: interrupt the job",
        [jobs.reinit_forced, jobs.job_interruptible],
        server_jobs.cancel_for_reinit,
    ),
    rule(
        "job.37",
        "the switchover that is being prepared was withdrawn, or replaced by a failover: cancel its preparation",
        [leadership.preparation_outdated],
        switchover.cancel_preparation,
    ),
    # This rule and the next keep the tables `lead` and `follow` from being tried while a job runs beside the server. A
    # feature's rule in those tables would start the same job a second time.
    rule(
        "job.80",
        "a job runs beside the primary: continue as the leader",
        [~jobs.busy, server.holds_lock, server.primary, ~server.watchdog_failed],
        lead.lead,
    ),
    rule(
        "job.87",
        "a job runs beside the standby: continue to follow the leader",
        [~jobs.busy, server.another_leads, server.standby],
        standby.follow,
    ),
    local_rule("job.90", "a job is under way: let it finish", [], server_jobs.let_job_finish),
)

INTERRUPTION = local_rule(
    "job.40", "another rule needs to start a job: interrupt the one under way", [], server_jobs.interrupt
)
"""`decide` uses this in place of a rule that would start a job while another runs. That rule applies again afterwards."""

WITHHOLDING = local_rule(
    "job.45",
    "another rule would give up data that no other member is known to have: wait for evidence",
    [],
    waiting.wait_soon,
    waits.for_evidence,
)
"""`decide` uses this in place of a rule that the gate `ha.irreversible` holds back. The gate's objection is the reason."""

AWAITING_PREDECESSOR = rule(
    "job.46",
    "another rule would acquire the leader lock, and the last leader may still commit: wait",
    [],
    waiting.wait_soon,
    waits.for_predecessor,
)
"""`decide` uses this in place of a rule that the gate `ha.failover.succession` holds back."""

KEEPING_CLOSED = local_rule(
    "job.47",
    "another rule would open the server for writes, and the partner may accept them: wait",
    [],
    waiting.wait_soon,
    waits.for_partner,
)
"""`decide` uses this in place of a rule that `failover.superseded` holds back, so that only one site accepts writes."""
