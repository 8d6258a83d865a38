#include "cli/migration/draft.h"

#include "common/words.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

void Draft::copy(const ForeignSetting &setting) {
    lines_.push_back(
        {.name = setting.name, .value = setting.value, .why = {}, .origin = setting.name, .subject = setting.shown()});
}

void Draft::set(std::string name, std::string value, std::string why, const ForeignSetting *setting) {
    const std::string origin = setting == nullptr ? name : setting->name;
    const std::string subject = setting == nullptr ? name + " is not set" : setting->shown();
    const ForeignSetting made{.name = name, .value = value, .place = {}};
    remark(RemarkKind::changed, subject, made.shown().substr(2) + ": " + why);
    lines_.push_back({.name = std::move(name),
                      .value = std::move(value),
                      .why = std::move(why),
                      .origin = origin,
                      .subject = subject});
}

void Draft::rename(std::string name, std::string value, const ForeignSetting &setting) {
    set(std::move(name), std::move(value), "renamed from " + setting.name, &setting);
    lines_.back().is_renamed = true;
}

void Draft::remark(RemarkKind kind, std::string subject, std::string text) {
    remarks_.push_back({.kind = kind, .subject = std::move(subject), .text = std::move(text)});
}

bool Draft::refuse(std::string_view name, std::string subject, std::string text) {
    const bool accepted =
        std::ranges::any_of(accepted_, [name](const std::string &one) { return same_word(one, name); });
    if (accepted) {
        remark(RemarkKind::lost, std::move(subject), std::move(text));
    } else {
        remark(RemarkKind::refused, std::move(subject),
               std::move(text) + " (--accept=" + std::string(name) + " continues anyway)");
    }
    return accepted;
}

bool Draft::is_refused() const {
    return std::ranges::any_of(remarks_, [](const ImportRemark &one) { return one.kind == RemarkKind::refused; });
}

} // namespace pgbalancer
