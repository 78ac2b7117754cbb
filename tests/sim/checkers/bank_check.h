/* Checks the replies that the clients of the bank workload (sim/workloads/bank.h) received. There
 * must be a single order of their transactions in which each takes effect atomically, or not at
 * all, at one moment between its request and its reply. The checker performs no I/O.
 *
 * A transfer by client t is one transaction. It moves an amount between two accounts, increments
 * t's counter, and swaps the transfer's serial number (1, 2, ... in sending order) into t's key
 * `last`. An audit reads all these keys atomically. The rules are:
 *
 * B1. The accounts sum to 0.
 * B2. The sum of the accounts, each weighted by its index, equals BANK_STEP times (the counters of
 *     even clients minus those of odd clients). This holds because each amount is BANK_STEP divided
 *     by the distance between the two accounts, and even clients transfer to a higher index and odd
 *     clients to a lower one. So the accounts reflect exactly the transfers that the counters
 *     count.
 * B3. A transfer is applied at most once, as its client's n-th, and no two transfers share the same
 *     n. Replies and audits reveal pairs (serial, n), which must not contradict each other,
 *     regardless of the outcomes of other transfers. A rejected transfer has no n.
 * B4. A counter is never below a value that an operation returned before this one was sent, and
 *     never above the number of transfers that were sent and not rejected.
 * B5. Audits are totally ordered: of any two, one has no counter lower than the other. If all
 *     counters are equal, so are the accounts.
 * B6. The two keys of the pair, which are always written together, hold the same value, and that
 *     value was not overwritten before the read was sent.
 *
 * B7. A transfer or an audit sees every transfer that an earlier request of its pipeline made or
 *     saw.
 *
 * A transfer without a reply may take effect at any later time, or never. Functions that return
 * bool return false on a violation and describe it in `why`. */
#ifndef SYNOD_SIM_CHECKERS_BANK_CHECK_H
#define SYNOD_SIM_CHECKERS_BANK_CHECK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define BANK_CLIENTS_MAX  5
#define BANK_ACCOUNTS_MAX 12
/* A transfer's amount is this number divided by the distance between the indexes of its two
 * accounts. The number is divisible by every possible distance. */
#define BANK_STEP 27720

struct bank_transfer;
struct bank_audit_result;
struct bank_pair;

struct bank_client_history {
    struct bank_transfer *transfer; /* indexed by serial number */
    uint32_t sent, rejected, capacity;
    uint32_t seen; /* the highest value of this client's counter in any reply */
};

struct bank_checker {
    uint32_t clients, accounts;
    struct bank_client_history client[BANK_CLIENTS_MAX];
    struct bank_audit_result *audit; /* audit results, in the order of rule B5 */
    uint32_t audits, audits_capacity;
    struct bank_pair *pair; /* writes of the pair, indexed by the value written */
    uint32_t pairs, pairs_capacity;
    uint64_t time; /* logical clock that advances with the requests and replies for the pair */
    /* The bank test always writes one pair of keys together. This is the send time of the newest
     * such write that is known to have taken effect. */
    uint64_t pair_newest;
    char why[300];
};

/* The state of an audit (an atomic read of all bank keys) that awaits its reply. It holds the
 * lowest value that the audit may return for each client's transfer counter, as known when the
 * audit was sent. */
struct bank_audit {
    uint32_t floor[BANK_CLIENTS_MAX];
};
struct bank_view { /* The values that an audit read. A missing key counts as 0. */
    int64_t account[BANK_ACCOUNTS_MAX], counter[BANK_CLIENTS_MAX], last[BANK_CLIENTS_MAX];
};

void bank_checker_init(struct bank_checker *j, uint32_t clients, uint32_t accounts);
void bank_checker_deinit(struct bank_checker *j);

/* Returns the amount that the bank test transfers between the accounts with indexes `from` and
 * `to`. Even-numbered clients must use to > from, and odd-numbered clients to < from. */
int64_t bank_amount(uint32_t from, uint32_t to);

/* Records that a client sends a transfer between two bank accounts, and returns the transfer's
 * serial number. If no outcome is ever recorded, the checker assumes that the transfer may take
 * effect at any later time. */
uint32_t bank_transfer_sent(struct bank_checker *j, uint32_t client);
/* Records and checks a successful bank transfer. `counter` is the client's transfer count as the
 * transaction returned it. `before` is the serial number of the client's previously applied
 * transfer, which the transaction read from the key `last`, or 0 if that key was missing. */
bool bank_transfer_done(struct bank_checker *j, uint32_t client, uint32_t serial, int64_t counter,
                        int64_t before);
bool bank_transfer_rejected(struct bank_checker *j, uint32_t client, uint32_t serial);

/* Call this when a client sends an audit (an atomic read of all bank keys). When the reply arrives,
 * pass the result and the values read to bank_audit_done, which checks them. */
struct bank_audit bank_audit_sent(const struct bank_checker *j);
bool bank_audit_done(struct bank_checker *j, const struct bank_audit *audit,
                     const struct bank_view *view);

/* Checks rule B7 for a request of a pipeline that returned `counter` as the transfer count of
 * `client`. `transfers` is true if the request itself is a transfer of that client. `pipeline`
 * starts as zeros and collects the counts that the pipeline has returned so far. */
bool bank_pipeline_saw(struct bank_checker *j, struct bank_audit *pipeline, uint32_t client,
                       int64_t counter, bool transfers);

/* Records that a client is sending an atomic write of the two keys that must always hold equal
 * values. Returns the value to write to both keys. */
uint32_t bank_pair_sent(struct bank_checker *j);
void bank_pair_done(struct bank_checker *j, uint32_t value);
bool bank_pair_rejected(struct bank_checker *j, uint32_t value);
/* Call this when a client sends a read of the two keys that are always written together. Pass the
 * result as `since` to bank_pair_read, which uses it to detect a stale read. */
uint64_t bank_pair_read_sent(const struct bank_checker *j);
bool bank_pair_read(struct bank_checker *j, uint64_t since, int64_t a, int64_t b);

#endif
