#include "child/state/sequence_sources.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr size_t kLongest = 4096;

void append(std::string &sources, SourceKind kind, std::string_view name) {
    std::string one(1, static_cast<char>(kind));
    one.append(name.substr(name.rfind('.') + 1)).push_back('\0');
    add_sources(sources, one);
}

} // namespace

std::string sources_of(const Classification &what, uint32_t effects, std::string_view text, LexRules rules) {
    std::string sources;
    for (const std::string &name : what.filled) {
        append(sources, SourceKind::filled, name);
    }
    if ((effects & kPinSequence) != 0) {
        const std::vector<std::string> named = sequences_named(text, rules);
        if (named.empty()) {
            return {}; // the sequence's name is a parameter, or is computed
        }
        for (const std::string &sequence : named) {
            append(sources, SourceKind::filled, sequence);
        }
    }
    if ((effects & (kOpaque | kRunsCode)) != 0 || sources.empty()) {
        for (const std::string &name : what.relations) {
            if (std::ranges::find(what.filled, name) == what.filled.end()) {
                append(sources, SourceKind::touched, name);
            }
        }
        for (const auto *names : {&what.functions, &what.builtins}) {
            for (const std::string &name : *names) {
                append(sources, SourceKind::called, name);
            }
        }
    }
    return sources;
}

bool add_sources(std::string &to, std::string_view more) {
    bool fits = true;
    while (!more.empty()) {
        const std::string_view one = more.substr(0, more.find('\0') + 1);
        more.remove_prefix(one.size());
        const size_t at = to.find(one);
        if (at == std::string::npos && to.size() + one.size() <= kLongest) {
            to.append(one);
        } else {
            fits = fits && at != std::string::npos;
        }
    }
    return fits;
}

void remove_source(std::string &sources, SourceKind kind, std::string_view name) {
    std::string one;
    append(one, kind, name);
    if (const size_t at = sources.find(one); at != std::string::npos) {
        sources.erase(at, one.size());
    }
}

const SequenceSources::Known *SequenceSources::find(const std::string &sources) const {
    const auto at = known_.find(sources);
    return at == known_.end() ? nullptr : &at->second;
}

void SequenceSources::learn(const std::string &sources, const SavedNumbers &saved) {
    if (known_.size() == kMost) {
        known_.clear();
    }
    const bool sure = saved.complete && saved.drawn.last && saved.drawn.current.size() == saved.sequences.size() &&
                      !doubted_.contains(sources);
    known_[sources] = {.sequences = saved.sequences,
                       .complete = saved.complete,
                       .missing = saved.missing,
                       .sure = sure,
                       .asked = saved.asked};
}

void SequenceSources::confirm(const std::string &sources, const SequenceNumbers &drawn) {
    const auto at = known_.find(sources);
    if (at != known_.end() && at->second.complete && !at->second.sure && drawn.last &&
        drawn.current.size() == at->second.sequences.size()) {
        at->second.sure = !doubted_.contains(sources);
    }
}

void SequenceSources::doubt(const std::string &sources) {
    if (doubted_.size() == kMost) {
        doubted_.clear();
    }
    doubted_.insert(sources);
    if (const auto at = known_.find(sources); at != known_.end()) {
        at->second.sure = false;
    }
}

} // namespace pgbalancer
