// foreign_settings.h: the settings of a pgpool.conf, or of a section of pgbouncer.ini. If a name is set twice, the last
// line wins. Pure.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct ForeignSetting {
    std::string name;
    std::string value;
    std::string place; // "file:line"

    bool is_on() const;
    // Returns "file:line: name = value" for messages, with a secret value hidden.
    std::string shown() const;
};

class ForeignSettings {
  public:
    void add(ForeignSetting setting);
    template <class Condition> void remove_if(Condition condition) { std::erase_if(list_, condition); }

    const std::vector<ForeignSetting> &list() const { return list_; }
    // Finds a setting by name, ignoring case. Returns null if it is not set.
    const ForeignSetting *find(std::string_view name) const;
    std::string value(std::string_view name, std::string_view fallback = {}) const;
    bool is_on(std::string_view name, bool fallback = false) const;
    // Returns, in ascending order, the numbers N for which nameN is set and not empty.
    std::vector<int> numbers(std::string_view name) const;

  private:
    std::vector<ForeignSetting> list_;
};

// Whether two values of a parameter mean the same, such as "off" and "0".
bool same_value(std::string_view a, std::string_view b);

} // namespace pgbalancer
