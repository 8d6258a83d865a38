// catalog_snapshot.cpp: a CatalogSnapshot as bytes, for the other workers. Only processes of the same program read
// them.
#include "sql/catalog_facts.h"

#include <cstring>
#include <type_traits>

namespace pgbalancer {

namespace {

// Passes each member to an archive, which writes or reads it.
template <class Archive, class Snapshot> void for_each_member(Archive &archive, Snapshot &s) {
    archive(s.read_us, s.digest, s.rows, s.uses, s.functions, s.operators, s.types, s.relations, s.attributes, s.links,
            s.sequence_links, s.sequence_uses, s.named_uses, s.table_names, s.custom_settings, s.reset_settings,
            s.causes, s.reads_sequence_values, s.rules, s.deferrable_triggers, s.unnamed, s.defaults, s.event_triggers,
            s.login_trigger, s.login_triggers, s.row_writes, s.key_columns, s.reaches_other_databases,
            s.stable_candidates, s.unreadable_functions, s.restricts_set_config, s.caches_sequence_values,
            s.unrepeatable_code);
}

class SnapshotWriter {
  public:
    template <class... Values> void operator()(const Values &...values) { (put(values), ...); }
    std::string take() { return std::move(out_); }

  private:
    template <class T> void put(const T &value) {
        if constexpr (std::is_trivially_copyable_v<T>) {
            out_.append(reinterpret_cast<const char *>(&value), sizeof value);
        } else {
            put(static_cast<uint32_t>(value.size()));
            for (const auto &element : value) {
                put(element);
            }
        }
    }
    void put(const std::string &text) {
        put(static_cast<uint32_t>(text.size()));
        out_.append(text);
    }
    template <class Key, class Value> void put(const std::pair<Key, Value> &entry) {
        (*this)(entry.first, entry.second);
    }
    void put(const TableSet &tables) { (*this)(tables.unknown(), tables.keys()); }
    void put(const SequenceUse &use) { (*this)(use.filled, use.touched, use.unnamed, use.asked); }
    void put(const CatalogUse &use) {
        (*this)(use.effects, use.cause, use.read, use.changed, use.may_show_setting, use.is_shared);
    }

    std::string out_;
};

class SnapshotReader {
  public:
    explicit SnapshotReader(std::string_view bytes) : rest_(bytes) {}
    template <class... Values> void operator()(Values &...values) { (get(values), ...); }

  private:
    std::string_view take(size_t size) {
        const std::string_view taken = rest_.substr(0, size);
        rest_.remove_prefix(taken.size());
        return taken;
    }
    template <class T> T next() {
        T value{};
        get(value);
        return value;
    }
    template <class T> void get(T &value) { take(sizeof value).copy(reinterpret_cast<char *>(&value), sizeof value); }
    template <class T> void get(std::vector<T> &list) {
        list.resize(next<uint32_t>());
        for (T &element : list) {
            get(element);
        }
    }
    template <class Key, class Value, class... Rest> void get(std::unordered_map<Key, Value, Rest...> &map) {
        auto count = next<uint32_t>();
        for (map.reserve(count); count > 0; count--) {
            get(map[next<Key>()]);
        }
    }
    void get(std::string &text) { text = take(next<uint32_t>()); }
    void get(TableSet &tables) {
        if (next<bool>()) {
            tables.add_unknown();
        }
        for (auto count = next<uint32_t>(); count > 0; count--) {
            tables.add(next<TableKey>());
        }
    }
    void get(SequenceUse &use) { (*this)(use.filled, use.touched, use.unnamed, use.asked); }
    void get(CatalogUse &use) {
        (*this)(use.effects, use.cause, use.read, use.changed, use.may_show_setting, use.is_shared);
    }

    std::string_view rest_;
};

} // namespace

std::string CatalogSnapshot::to_bytes() const {
    SnapshotWriter writer;
    for_each_member(writer, *this);
    return writer.take();
}

CatalogSnapshot CatalogSnapshot::from_bytes(std::string_view bytes) {
    CatalogSnapshot snapshot;
    SnapshotReader reader(bytes);
    for_each_member(reader, snapshot);
    return snapshot;
}

} // namespace pgbalancer
