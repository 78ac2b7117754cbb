/* Passes each WIRE_CLIENTS frame from another node to the module that handles it (client_bus.h). */
#include "node/frontend/report_hooks.h"
#include "base/array.h"

static const struct client_call_type *const call_types[] = {
    &client_call_list,    &client_call_kill,       &client_call_unblock, &client_call_pause,
    &client_call_unpause, &client_call_redirect,   &client_call_monitor, &client_call_hotkeys,
    &client_call_gather,  &client_call_lane_repeat};

static const struct client_call_type *call_type_of(const struct node *n, uint8_t message)
{
    if (n->hooks.report->lane_call->message == message) return n->hooks.report->lane_call;
    for (size_t i = 0; i < COUNT_OF(call_types); i++)
        if (call_types[i]->message == message) return call_types[i];
    return NULL;
}

static bool on_feature_notice(struct peer *p, uint8_t message, struct reader *r)
{
    FEATURE_FOR_EACH (p->node, f)
        if (f->on_notice && f->on_notice(p, message, r)) return true;
    return false;
}

bool client_frame_receive(struct peer *p, struct bytes payload)
{
    struct reader r = reader_of(payload);
    uint8_t message = reader_u8(&r);
    switch (message) {
    case CLIENT_MESSAGE_ANSWER: client_bus_on_answer(p, &r); break;
    case CLIENT_NOTICE_INVALIDATE: redirect_on_invalidate(p, &r); break;
    case CLIENT_NOTICE_REDIRECT_GONE: redirect_on_gone(p, &r); break;
    case CLIENT_NOTICE_MONITORING: monitor_on_monitoring(p->node, p->id); break;
    case CLIENT_NOTICE_MONITOR_LINE:
        monitor_on_line(p->node, reader_take(&r, reader_remaining(&r)));
        break;
    default:
        if (call_type_of(p->node, message))
            client_bus_on_call(p, call_type_of(p->node, message), &r);
        else if (!on_feature_notice(p, message, &r))
            return message < CLIENT_MESSAGES; /* this build lacks the extension */
    }
    return !r.bad;
}
