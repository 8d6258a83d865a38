// state_archive.h: the bytes in which state goes to another worker, or to the next program in an upgrade.
//
// An archive either writes or reads. Each object has one carry() for both directions, so these cannot differ. Writing
// must not change the object, because the state may stay here after all.
//
// An archive is a *record*: a sequence of numbered *fields*, in ascending order. A field is a number, a text or another
// record. The reader skips a field that it does not know, and keeps the default for one that is missing. So a released
// field keeps its number and meaning for ever, and a new field gets a higher number. doc/dev/UPGRADE.md has the bytes.
#pragma once

#include <algorithm>
#include <concepts>
#include <cstdint>
#include <initializer_list>
#include <span>
#include <string>
#include <string_view>
#include <type_traits>
#include <unordered_map>
#include <vector>

namespace pgbalancer {

class StateArchive {
  public:
    // With `same_run`, the reader has the writer's program and shared memory.
    enum class Scope : uint8_t { same_run, upgrade };
    using Field = uint32_t;
    static constexpr size_t kMaxBytes = size_t{1} << 30;

    explicit StateArchive(Scope scope, size_t max_bytes = kMaxBytes) : max_bytes_(max_bytes), scope_(scope) {}
    // For reading. `bytes` must outlive the archive.
    StateArchive(Scope scope, std::string_view bytes) : all_(bytes), unread_(bytes), scope_(scope), reads_(true) {}

    bool is_upgrade() const { return scope_ == Scope::upgrade; }
    bool is_restoring() const { return reads_; }
    bool ok() const { return ok_; } // false once the state has turned out too large to write, or invalid
    void require(bool is_valid) { ok_ = ok_ && is_valid; }
    std::string &written() { return written_; }

    // -- These three return what was read. They return `own` when writing, or if the field is missing.
    template <std::integral T> T value(Field number, T own) {
        const int64_t found = pass_number(number, static_cast<int64_t>(own));
        require(static_cast<int64_t>(static_cast<T>(found)) == found);
        return ok_ ? static_cast<T>(found) : own;
    }
    std::string_view text(Field number, std::string_view own);
    // For a text that many objects share. An upgrade stores the text at one address once.
    std::string_view interned(Field number, const std::string &own);

    template <std::integral T> void field(Field number, T &own) { own = value(number, own); }
    void field(Field number, std::string &own);
    void field(Field number, std::vector<std::string> &own);
    // Copies a struct bytewise. Not for an upgrade.
    template <class T> void bytes(Field number, T &own) {
        static_assert(std::is_trivially_copyable_v<T>);
        const std::string_view found = text(number, {reinterpret_cast<const char *>(&own), sizeof own});
        require(found.size() == sizeof own && !is_upgrade());
        if (reads_ && ok_ && found.data() != reinterpret_cast<const char *>(&own)) {
            found.copy(reinterpret_cast<char *>(&own), sizeof own);
        }
    }

    // -- These two store positions in `known`, and not the values. So add new values only at the end of that list.
    template <class T> void choice(Field number, T &own, std::initializer_list<T> known) {
        const size_t place = value(number, static_cast<size_t>(std::ranges::find(known, own) - known.begin()));
        require(place < known.size());
        own = ok_ ? known.begin()[place] : own;
    }
    template <class T> void flags(Field number, T &own, std::type_identity_t<std::span<const T>> known) {
        uint64_t places = 0;
        for (size_t i = 0; i < known.size(); i++) {
            places |= (own & known[i]) != 0 ? uint64_t{1} << i : 0;
        }
        places = value(number, places);
        require(places >> known.size() == 0);
        for (size_t i = 0; i < known.size(); i++) {
            own = static_cast<T>(own | ((places >> i & 1) != 0 ? known[i] : 0));
        }
    }

    // Calls `carry` for the fields of a record, unless the record is absent. Returns whether it did.
    template <class Carry> bool record(Field number, bool is_present, Carry carry) {
        Outer outer;
        const bool has_entered = (reads_ || is_present) && enter(number, outer);
        if (has_entered) {
            carry();
            leave(outer);
        }
        return has_entered;
    }
    template <class Carry> void record(Field number, Carry carry) { (void)record(number, true, carry); }
    // One record for each item. Reading appends items, and passes each to `carry` with its default value.
    template <class T, class Carry> void list(Field number, std::vector<T> &items, Carry carry) {
        for (size_t i = 0;
             record(number, i < items.size(), [&] { carry(reads_ ? items.emplace_back() : items[i]); });) {
            i++;
        }
    }

  private:
    enum class Kind : uint8_t { number, bytes, reference };
    struct Found {
        Kind kind = Kind::number;
        uint64_t number = 0;
        std::string_view bytes;
    };
    struct Outer {
        size_t length_at = 0;    // when writing
        std::string_view unread; // when reading
    };

    int64_t pass_number(Field number, int64_t own);
    bool enter(Field number, Outer &outer);
    void leave(const Outer &outer);
    void write_number(uint64_t number);
    void write_key(Field number, Kind kind) { write_number(uint64_t{number} << 2 | static_cast<uint8_t>(kind)); }
    uint64_t read_number(std::string_view &from);
    bool find(Field number, Kind kind, Found &found);

    std::string written_;
    std::unordered_map<const char *, size_t> offsets_; // of the interned texts in written_
    std::string_view all_;
    std::string_view unread_; // of the current record
    size_t max_bytes_ = 0;
    Scope scope_;
    bool reads_ = false;
    bool ok_ = true;
};

} // namespace pgbalancer
