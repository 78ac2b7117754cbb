#include "features/backup/standby/promotion_client.h"
#include "base/date.h"
#include "redis/protocol/failure.h"

#include "features/backup/archive/index.h"
#include "base/array.h"
#include "redis/protocol/info_text.h"
#include "redis/protocol/failure.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#define POLL_MS 20
/* The primary stops its writes only once the standby is this close to the newest restore point. */
#define BACKLOG_MS_MAX 5000
/* A forced promotion waits this many rounds for its mark, so that it can report the outcome. */
#define MARK_WAITS_MAX 25

/* ---- replies ---- */

void promotion_parse_status(struct bytes text, struct promotion_status *s)
{
    info_text_copy(text, "standby_role", s->role, sizeof s->role);
    info_text_copy(text, "standby_backup_id", s->id, sizeof s->id);
    info_text_copy(text, "standby_peer_id", s->peer, sizeof s->peer);
    info_text_copy(text, "standby_successor_id", s->successor, sizeof s->successor);
    info_text_copy(text, "standby_last_error", s->error, sizeof s->error);
    info_text_copy(text, "standby_backup_target", s->target, sizeof s->target);
    info_text_copy(text, "standby_backup_endpoint", s->endpoint, sizeof s->endpoint);
    s->revision = info_text_number(text, "standby_revision");
    s->settled = info_text_number(text, "standby_settled");
    s->forced = info_text_number(text, "standby_forced");
    s->owes_mark = info_text_number(text, "standby_owes_mark");
    s->cluster_version = info_text_number(text, "standby_cluster_version");
    s->point_ms = info_text_number(text, "standby_point_ms");
    s->objid_max = info_text_number(text, "standby_objid_max");
    s->last_ms = info_text_number(text, "standby_last_ms");
    s->refused_ms = info_text_number(text, "standby_refused_ms");
    s->first_ms = info_text_number(text, "standby_first_ms");
}

static void parse_backup(struct bytes text, struct promotion_status *s)
{
    info_text_copy(text, "backup_state", s->backup.state, sizeof s->backup.state);
    info_text_copy(text, "backup_last_error", s->backup.error, sizeof s->backup.error);
    s->backup.point_ms = info_text_number(text, "backup_last_point_ms");
}

static bool has_role(const struct promotion_status *s, const char *role)
{
    return strcmp(s->role, role) == 0;
}

static bool names(const struct promotion_status *s, const struct promotion_status *other)
{
    return *s->peer && strcmp(s->peer, other->id) == 0;
}

/* ---- steps ---- */

static const char *const side_name[] = {"standby", "primary"};

/* The order matters. If the standby's revision is still the one that was read first, then nothing
 * has promoted it since, so a primary that has released it cannot have become a writer again. */
static const struct read {
    enum promotion_side side;
    bool of_backup;
} reads[] = {{PROMOTION_STANDBY, false},
             {PROMOTION_PRIMARY, false},
             {PROMOTION_STANDBY, true},
             {PROMOTION_PRIMARY, true}};

static struct read next_read(const struct promotion *p)
{
    if (p->kind == PROMOTION_ABANDON) return reads[1];
    return reads[p->reads];
}

static void read_status(struct promotion *p, uint32_t delay_ms)
{
    struct read r = next_read(p);
    p->changing = false;
    p->step = (struct promotion_step){
        PROMOTION_SEND,
        r.side,
        delay_ms,
        3,
        {BYTES("SYNOD"), bytes_str(r.of_backup ? "BACKUP" : "STANDBY"), BYTES("STATUS")}};
}

enum round_end { WAIT, FAIL };

/* Ends the round without a change. */
static void __attribute__((format(printf, 3, 4)))
end_round(struct promotion *p, enum round_end how, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    vsnprintf(p->message, sizeof p->message, format, args);
    va_end(args);
    p->reads = 0;
    read_status(p, POLL_MS);
    if (how == FAIL) p->step.action = PROMOTION_FAILED;
}

static void finish(struct promotion *p)
{
    p->message[0] = 0;
    p->point_ms = p->status[PROMOTION_STANDBY].point_ms;
    p->step = (struct promotion_step){PROMOTION_DONE};
}

static void add_text(struct promotion *p, const char *text)
{
    p->step.argv[p->step.argc++] = bytes_str(text);
}

static void add_number(struct promotion *p, int64_t number)
{
    char *text = p->number[p->step.argc - 3];
    snprintf(text, sizeof *p->number, "%" PRId64, number);
    add_text(p, text);
}

/* Ends the round with a change, to which the caller may add arguments. */
static void change(struct promotion *p, enum promotion_side side, const char *verb)
{
    p->changing = p->was_needed = true;
    p->step = (struct promotion_step){
        PROMOTION_SEND, side, 0, 3, {BYTES("SYNOD"), BYTES("STANDBY"), bytes_str(verb)}};
    add_number(p, p->status[side].revision);
}

/* ---- a planned promotion; `s` is the standby, and `old` the primary ---- */

/* Returns false after ending the round. */
static bool check_backup(struct promotion *p, enum promotion_side side)
{
    const struct promotion_status *s = &p->status[side];
    if (strcmp(s->backup.state, "running") == 0) return true;
    if (strcmp(s->backup.state, "starting") == 0 || strcmp(s->backup.state, "unknown") == 0)
        end_round(p, WAIT, "the %s's full backup has not finished", side_name[side]);
    else if (strcmp(s->backup.state, "failing") == 0)
        end_round(p, FAIL, "the %s's backup is failing: %s", side_name[side], s->backup.error);
    else
        end_round(p, FAIL,
                  "the %s has no backup, which the other cluster must follow; start all its nodes "
                  "with --backup-target",
                  side_name[side]);
    return false;
}

static void begin(struct promotion *p, const struct promotion_status *s,
                  const struct promotion_status *old)
{
    if (p->saw_yielding)
        return end_round(p, FAIL,
                         "the primary accepts writes again, because the standby did not catch up "
                         "in time or the promotion was abandoned; check `synod standby status`");
    if (!check_backup(p, PROMOTION_PRIMARY) || !check_backup(p, PROMOTION_STANDBY)) return;
    if (s->cluster_version != old->cluster_version)
        return end_round(p, FAIL,
                         "the standby has cluster version %" PRId64 " and the primary %" PRId64
                         ", so one could not follow the other; finish the upgrade of both",
                         s->cluster_version, old->cluster_version);
    if (*s->successor)
        return end_round(p, FAIL, "the cluster whose backup is %s has taken over from the primary",
                         s->successor);
    if (*s->error) return end_round(p, FAIL, "the standby is not applying: %s", s->error);
    if (!old->settled || !s->settled)
        return end_round(p, WAIT, "an earlier change of the roles has not finished");
    if (old->backup.point_ms - s->point_ms > BACKLOG_MS_MAX)
        return end_round(p, WAIT, "the standby is catching up; the primary still accepts writes");
    change(p, PROMOTION_PRIMARY, "YIELD");
    add_text(p, s->id);
    add_text(p, s->target);
    add_text(p, s->endpoint);
}

/* The primary's own restore point proves that the log which the standby has applied is this
 * cluster's, and not that of a copy of its disks. */
static void release(struct promotion *p, const struct promotion_status *s,
                    const struct promotion_status *old)
{
    p->saw_yielding = true;
    if (!old->settled) return end_round(p, WAIT, "the primary is finishing its transactions");
    if (old->backup.point_ms < old->last_ms)
        return end_round(p, WAIT, "the primary is backing up its last writes");
    if (s->point_ms < old->last_ms)
        return end_round(p, WAIT, "the standby is applying the primary's last writes");
    change(p, PROMOTION_PRIMARY, "RELEASE");
}

/* The standby is a primary already. Its `last_ms` shows which attempt has promoted it. */
static void reverse(struct promotion *p, const struct promotion_status *s,
                    const struct promotion_status *old)
{
    bool follows = has_role(old, "standby") && names(old, s);
    bool awaits = has_role(old, "released") && names(old, s) && names(s, old) && !s->forced &&
                  s->last_ms == old->last_ms;
    if (awaits) {
        change(p, PROMOTION_PRIMARY, "FOLLOW");
        return add_number(p, s->first_ms);
    }
    if (follows && old->settled && s->settled) return finish(p);
    if (follows) return end_round(p, WAIT, "the former primary is becoming a standby");
    end_round(p, FAIL,
              "the cluster to promote is a primary already, and the other one (%s) does not follow "
              "it; check --at, and see `synod standby status` of both",
              old->role);
}

static void decide_planned(struct promotion *p, const struct promotion_status *s,
                           const struct promotion_status *old)
{
    bool hands_over = has_role(old, "yielding") || has_role(old, "released");
    if (*s->id && strcmp(s->id, old->id) == 0)
        return end_round(p, FAIL,
                         "both addresses belong to the same cluster; give a node of the standby "
                         "with --at, and a node of its primary with --primary");
    if (has_role(s, "primary")) return reverse(p, s, old);
    if (has_role(s, "promoting")) return end_round(p, WAIT, "the standby is becoming the primary");
    if (!has_role(s, "standby"))
        return end_round(p, FAIL, "the cluster to promote is not a standby, but %s; check --at",
                         s->role);
    if (!names(s, old))
        return end_round(p, FAIL,
                         "the standby follows the backup %s, but the cluster at --primary has %s; "
                         "give a node of the cluster that it follows",
                         s->peer, *old->id ? old->id : "none");
    if (has_role(old, "primary")) return begin(p, s, old);
    if (hands_over && !names(old, s))
        return end_round(p, FAIL,
                         "the primary is handing over to another standby, whose backup is %s; "
                         "finish or abandon that promotion",
                         old->peer);
    if (has_role(old, "yielding")) return release(p, s, old);
    if (has_role(old, "released")) {
        change(p, PROMOTION_STANDBY, "PROMOTE");
        add_number(p, old->last_ms);
        return add_number(p, old->objid_max);
    }
    if (has_role(old, "standby") && names(old, s))
        return end_round(p, WAIT, "another command has changed the roles");
    end_round(p, FAIL,
              "the cluster at --primary is not a primary, but %s; see its `synod standby status`",
              old->role);
}

/* ---- the other kinds ---- */

static void report_refusal(struct promotion *p, const struct promotion_status *s)
{
    char newest[DATE_SIZE], own[DATE_SIZE], loss[200] = "this standby's data is incomplete";
    if (s->point_ms)
        (void)snprintf(loss, sizeof loss,
                       "this standby has stopped at %s, and the backup may have later writes",
                       date_format(s->point_ms, DATE_EXACT, own));
    if (s->point_ms && s->refused_ms > s->point_ms)
        (void)snprintf(loss, sizeof loss,
                       "the backup has the writes up to %s, but this standby only those up to %s",
                       date_format(s->refused_ms, DATE_EXACT, newest),
                       date_format(s->point_ms, DATE_EXACT, own));
    end_round(p, FAIL,
              "%s; wait until it has reloaded the backup, restore that with `synod restore`, or "
              "add --accept-loss%s%s",
              loss, *s->error ? ". The standby's error is: " : "", s->error);
}

static void decide_forced(struct promotion *p, const struct promotion_status *s)
{
    bool is_primary = has_role(s, "primary");
    p->lost_steps |= !s->point_ms && (has_role(s, "standby") || has_role(s, "promoting"));
    if (has_role(s, "retired") && p->forced_revision && s->revision > p->forced_revision)
        return end_round(p, FAIL,
                         "the cluster whose backup is %s was promoted first, so this one is "
                         "retired; it keeps its data",
                         s->successor);
    if (is_primary && !s->forced)
        return end_round(p, FAIL, "this cluster is a primary already; check --at");
    if (has_role(s, "yielding"))
        return end_round(p, FAIL,
                         "this cluster is a primary that has begun to hand over; `synod standby "
                         "abandon` resumes its writes without any loss");
    if (has_role(s, "promoting") || (is_primary && !s->settled))
        return end_round(p, WAIT, "the cluster is becoming the primary%s%s", *s->error ? ": " : "",
                         s->error);
    if (is_primary && s->owes_mark && p->mark_waits++ < MARK_WAITS_MAX)
        return end_round(p, WAIT, "the old primary's backup is not yet marked as retired");
    if (is_primary) return finish(p);
    if (*s->successor && !p->ignores_successor)
        return end_round(p, FAIL,
                         "the cluster whose backup is %s has taken over, and may have newer "
                         "writes; if it is lost or unwanted, stop it and add --ignore-successor",
                         s->successor);
    if (s->refused_ms && p->forced_revision && s->revision > p->forced_revision && p->accepts_loss)
        return end_round(p, FAIL,
                         "this standby has reloaded only a part of its data; restore the backup "
                         "with `synod restore`. The standby's error is: %s",
                         s->error);
    if (s->refused_ms && p->forced_revision && s->revision > p->forced_revision)
        return report_refusal(p, s);
    p->forced_revision = s->revision + 1;
    change(p, PROMOTION_STANDBY, "FORCE");
    add_text(p, *s->successor ? s->successor : "0000000000000000");
    add_text(p, p->accepts_loss ? "1" : "0");
}

static void decide_abandon(struct promotion *p, const struct promotion_status *old)
{
    if (has_role(old, "yielding")) return change(p, PROMOTION_PRIMARY, "RESUME");
    if (has_role(old, "primary"))
        return old->settled ? finish(p) : end_round(p, WAIT, "the primary is resuming its writes");
    if (has_role(old, "released"))
        return end_round(p, FAIL,
                         "the standby may accept writes already; run the same `synod standby "
                         "promote` again to finish, and then promote this cluster to go back");
    end_round(p, FAIL, "this cluster is not a primary that is handing over, but %s; check --at",
              old->role);
}

/* ---- rounds ---- */

struct promotion_step promotion_next(struct promotion *p)
{
    if (p->step.action == PROMOTION_SEND && !p->step.argc) read_status(p, 0);
    return p->step;
}

static void on_error(struct promotion *p, struct bytes text)
{
    const char *side = side_name[p->step.side];
    if (!text.size) return end_round(p, WAIT, "the %s does not respond", side);
    enum error_code code = error_code_of(text);
    bool is_transient = code == ERROR_CHANGED || code == ERROR_CLUSTERDOWN ||
                        code == ERROR_LOADING || code == ERROR_TRYAGAIN || code == ERROR_UNKNOWN;
    end_round(p, is_transient ? WAIT : FAIL, "the %s replied: %.*s", side, (int)text.size,
              (const char *)text.data);
}

void promotion_reply(struct promotion *p, bool is_error, struct bytes text)
{
    struct promotion_status *s = &p->status[PROMOTION_STANDBY];
    struct promotion_status *old = &p->status[PROMOTION_PRIMARY];
    if (is_error) return on_error(p, text);
    if (p->changing) return read_status(p, 0);
    (next_read(p).of_backup ? parse_backup : promotion_parse_status)(text,
                                                                     &p->status[p->step.side]);
    if (p->kind == PROMOTION_PLANNED && ++p->reads < COUNT_OF(reads)) return read_status(p, 0);
    p->reads = 0;
    switch (p->kind) {
    case PROMOTION_PLANNED: return decide_planned(p, s, old);
    case PROMOTION_FORCED: return decide_forced(p, s);
    case PROMOTION_ABANDON: return decide_abandon(p, old);
    }
}
