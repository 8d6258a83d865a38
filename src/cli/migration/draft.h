// draft.h: the configuration while it is being built: its lines in any order, and remarks about them. Pure.
#pragma once

#include "cli/migration/foreign_settings.h"
#include "cli/migration/import.h"

#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct DraftLine {
    std::string name;
    std::string value;
    std::string why;    // why the setting differs from the source; empty if it is unchanged
    std::string origin; // the parameter's name in the source
    std::string subject;
    bool is_renamed = false; // only the name has changed
};

class Draft {
  public:
    explicit Draft(std::span<const std::string> accepted) : accepted_(accepted) {}

    // Adds a setting with its original name and value.
    void copy(const ForeignSetting &setting);
    // Adds a setting that keeps its meaning under another name.
    void rename(std::string name, std::string value, const ForeignSetting &setting);
    // Adds a changed setting. `setting` is its source, or null if that was unset. `why` becomes a comment on the line.
    void set(std::string name, std::string value, std::string why, const ForeignSetting *setting);

    void remark(RemarkKind kind, std::string subject, std::string text);
    // Refuses the import, unless the user has accepted the loss of `name`: then only adds a remark and returns true.
    bool refuse(std::string_view name, std::string subject, std::string text);
    void refuse(const ForeignSetting &setting, std::string text) {
        refuse(setting.name, setting.shown(), std::move(text));
    }

    bool is_refused() const;
    std::vector<DraftLine> &lines() { return lines_; }
    const std::vector<ImportRemark> &remarks() const { return remarks_; }

  private:
    std::span<const std::string> accepted_;
    std::vector<DraftLine> lines_;
    std::vector<ImportRemark> remarks_;
};

} // namespace pgbalancer
