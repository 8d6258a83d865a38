#include "main/agreement/agreed_parameters.h"

#include "common/log.h"
#include "common/words.h"
#include "config/overrides.h"

namespace pgbalancer {

void AgreedParameters::note(std::string_view text) {
    present_ = merge_overrides({}, text);
    again_ = !refused_.empty();
}

void AgreedParameters::adopt(const std::string &agreed) {
    const std::string changes = changes_between(present_, agreed);
    if (changes == refused_) {
        return;
    }
    if (!changes.empty()) {
        log_at(LogLevel::notice, "applying parameter changes that were requested at another pgbalancer");
    }
    take(changes);
}

// Tries all changes together, since one may need another. If that fails, tries each alone, and then the rest together.
void AgreedParameters::take(const std::string &changes) {
    refused_.clear();
    again_ = false;
    Status done = changes.empty() ? Status(Ok{}) : change_(changes);
    if (done) {
        return;
    }
    std::string left;
    for (std::string_view rest = changes; !rest.empty();) {
        const std::string line = std::string(take_until(rest, '\n')) + "\n";
        left += line != changes && change_(line) ? "" : line;
    }
    if (left != changes && !left.empty()) {
        done = change_(left);
    }
    again_ = false;
    if (done || left.empty()) {
        return;
    }
    refused_ = left;
    why_ = done.error().message;
    log_at(LogLevel::error, "could not apply the parameter changes that the pgbalancers agreed on: {}", why_);
}

void AgreedParameters::settle(const std::string &changes) {
    std::string left;
    for (std::string_view rest = refused_; !rest.empty();) {
        const std::string line = std::string(take_until(rest, '\n')) + "\n";
        left += is_changed(changes, line.substr(0, line.find_first_of(" \t='\n"))) ? "" : line;
    }
    refused_ = left;
}

void AgreedParameters::look() {
    if (again_) {
        take(std::string(refused_));
    }
}

std::string AgreedParameters::agreed() const {
    return refused_.empty() ? present_ : merge_overrides(present_, refused_);
}

} // namespace pgbalancer
