#include "child/server/account.h"

#include <algorithm>

namespace pgbalancer {

ParameterSetRef Account::told_for(const ParameterSetRef &startup) const {
    for (const Told &known : told_) {
        if (known.startup == startup) {
            return known.told;
        }
    }
    return {};
}

void Account::remember_told(const ParameterSetRef &startup, const ParameterSetRef &told) {
    for (Told &known : told_) {
        if (known.startup == startup) {
            known.told = told;
            return;
        }
    }
    if (told_.size() == kMaxTold) {
        told_.erase(told_.begin());
    }
    told_.push_back({startup, told});
}

void Account::forget_told_with(std::string_view startup_setting) {
    std::erase_if(told_, [&](const Told &known) { return known.startup->find(startup_setting) != nullptr; });
}

void Account::take_default_isolation(const ServerConnection &from, std::string_view value) {
    if (asked_ == &from) {
        asked_ = nullptr;
        default_isolation_ = isolation_named(value);
    }
}

void Account::note_defaults_changed(int64_t when_us) { defaults_us_ = std::max(defaults_us_, when_us); }

void Account::forget_defaults() {
    told_.clear();
    default_isolation_ = TransactionIsolation::unspecified;
    asked_ = nullptr;
}

} // namespace pgbalancer
