#include "child/state/footprint.h"

#include "child/state/probe.h"

#include <algorithm>
#include <functional>
#include <utility>

namespace pgbalancer {

namespace {

// Hashes a portal name; never returns 0. Two portals with the same key are treated as one.
uint32_t portal_key(std::string_view name) { return static_cast<uint32_t>(std::hash<std::string_view>{}(name)) | 1U; }

} // namespace

void Footprint::note(const Classification &what, uint32_t effects, bool catalog_known) {
    const uint32_t seen = catalog_known ? effects : what.effects;
    const bool unseen_calls = !catalog_known && !what.functions.empty();
    sent_ |= (seen & kProbedEffects) != 0 || unseen_calls ? kSentTraces : 0;
    sent_ |= (seen & (kOpaque | kRunsCode)) != 0 || unseen_calls ? kSentWrites : 0;
    effects_ |= effects;
    lasting_temporary_ |= (effects & kPinTempObject) != 0 && (what.lasting_temporary || what.transient.empty());
    unknown_ = unknown_ || what.kind == StatementKind::unknown;
}

void Footprint::note_unread(SentKinds kinds) {
    follow(kinds);
    effects_ |= kOpaque | kMayUnpin;
    unknown_ = true;
}

void Footprint::note_end_bound(std::string_view portal, StatementKind kind) {
    constexpr SentKinds kEnds = sent_kind(StatementKind::commit) | sent_kind(StatementKind::rollback) |
                                sent_kind(StatementKind::prepare_transaction);
    if ((sent_kind(kind) & kEnds) != 0) {
        end_portal_ = portal_key(portal);
        end_bound_ = kind;
    } else if (end_portal_ == portal_key(portal)) {
        end_portal_ = 0;
    }
}

void Footprint::note_end_executed(std::string_view portal) {
    if (end_portal_ == portal_key(portal)) {
        sent_ |= sent_kind(end_bound_);
        end_portal_ = 0;
    }
}

bool Footprint::complete(std::string_view tag) {
    static constexpr std::string_view kDdlTags[] = {"CREATE", "ALTER",    "DROP",     "GRANT", "REVOKE", "COMMENT",
                                                    "IMPORT", "REASSIGN", "SECURITY", "DO",    "CALL"};
    const bool unread_ddl =
        unknown_ && std::ranges::any_of(kDdlTags, [tag](std::string_view ddl) { return tag.starts_with(ddl); });
    effects_ |= unread_ddl ? kDdl : kNoEffect;
    loaded_ = loaded_ || ((effects_ & kPinLoad) != 0 && tag == "LOAD");
    return unread_ddl;
}

Footprint::Passed Footprint::pass_boundary() {
    const bool used_temporary = may(kPinTempObject);
    // ON COMMIT DROP tables are gone now. But after DDL, something detached from such a table may still exist.
    const uint32_t gone = std::exchange(lasting_temporary_, false) || may(kDdl) ? kNoEffect : kPinTempObject;
    const uint32_t effects = std::exchange(effects_, 0) & ~gone;
    traces_ |= effects;
    unknown_ = false;
    return {.effects = effects,
            .failed = std::exchange(failed_, false),
            .loaded = std::exchange(loaded_, false),
            .used_temporary = used_temporary};
}

} // namespace pgbalancer
