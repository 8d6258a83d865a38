#include "child/state/prepared_statement.h"

#include "child/protocol/wire.h"
#include "common/clock.h"
#include "common/passwords.h"
#include "common/text.h"
#include "sql/statement_text.h"

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <functional>
#include <utility>

namespace pgbalancer {

namespace {

uint64_t hash_of(std::string_view text, std::string_view types, std::string_view settings) {
    uint64_t hash = std::hash<std::string_view>{}(text.substr(0, kLongestRead)) + text.size();
    hash = hash * 0xff51afd7ed558ccd ^ std::hash<std::string_view>{}(types);
    return hash * 0xff51afd7ed558ccd ^ std::hash<std::string_view>{}(settings);
}

} // namespace

const std::string &PreparedStatement::types_for(uint64_t shape) const {
    const auto known = std::ranges::find(inferred_types_, shape, &std::pair<uint64_t, std::string>::first);
    return known != inferred_types_.end() ? known->second : types_;
}

void PreparedStatementRef::note_types(uint64_t shape, std::string_view types) const {
    constexpr size_t kMaxShapes = 100; // each stems from a migration that has changed this statement
    if (statement_->types_for(shape) == types) {
        return;
    }
    auto &inferred = statement_->inferred_types_;
    if (inferred.size() == kMaxShapes) {
        inferred.erase(inferred.begin());
    }
    inferred.emplace_back(shape, types);
}

void PreparedStatementRef::forget() { statement_->table_->forget(statement_); }

PreparedStatementTable::~PreparedStatementTable() {
    recent_.clear();
    if (!statements_.empty()) {
        abort(); // a reference outlived the worker's table
    }
}

void PreparedStatementTable::forget(PreparedStatement *statement) {
    const auto range = statements_.equal_range(statement->hash_);
    for (auto at = range.first; at != range.second; ++at) {
        if (at->second == statement) {
            statements_.erase(at);
            break;
        }
    }
    delete statement;
}

bool PreparedStatementTable::is_same(const PreparedStatement &known, std::string_view text, std::string_view types,
                                     const Context &context) {
    return known.text_ == text && known.types_ == types && known.rules_ == context.rules &&
           known.settings_ == context.settings &&
           (!known.has_literals_ || known.literal_settings_ == context.literal_settings);
}

void PreparedStatementTable::renew_version(PreparedStatement &statement, const Context &context) {
    if (statement.catalog_generation_ != context.catalog_generation ||
        context.now_ms - statement.versioned_ms_ >= kVersionMs) {
        statement.version_++;
        statement.catalog_generation_ = context.catalog_generation;
        statement.versioned_ms_ = context.now_ms;
    }
}

PreparedStatementRef PreparedStatementTable::intern(std::string_view text, std::string_view types,
                                                    const Context &context, StatementCache &cache) {
    if (context.likely && is_same(*context.likely, text, types, context)) {
        renew_version(*context.likely.statement_, context);
        return context.likely;
    }
    const uint64_t hash = hash_of(text, types, context.settings);
    const auto range = statements_.equal_range(hash);
    for (auto at = range.first; at != range.second; ++at) {
        PreparedStatement &known = *at->second;
        if (is_same(known, text, types, context)) {
            renew_version(known, context);
            return PreparedStatementRef(&known);
        }
    }
    auto *statement = new PreparedStatement;
    statement->text_ = context.copy && !context.copy->empty() ? std::exchange(*context.copy, {}) : std::string(text);
    statement->types_ = types;
    statement->settings_ = context.settings;
    statement->rules_ = context.rules;
    statement->has_literals_ = text.size() > kLongestRead || may_have_literals(text);
    statement->literal_settings_ = statement->has_literals_ ? context.literal_settings : std::string_view();
    statement->statement_ = context.classified ? *context.classified : cache.classify(text, context.rules);
    statement->hash_ = hash;
    statement->table_ = this;
    statement->catalog_generation_ = context.catalog_generation;
    statement->versioned_ms_ = context.now_ms;
    statement->id_ = ++last_id_;
    char number[20];
    snprintf(number, sizeof number, "%llx", static_cast<unsigned long long>(statement->id_));
    statement->server_name_ = std::string(kServerStatementPrefix) + number;
    statements_.emplace(hash, statement);
    PreparedStatementRef made(statement);
    if (made->statement()->is_long()) {
        return made; // keeping it would cost megabytes
    }
    if (recent_.size() < kRecent) {
        recent_.push_back(made);
    } else {
        recent_[next_recent_] = made;
        next_recent_ = (next_recent_ + 1) % kRecent;
    }
    return made;
}

PreparedStatementRef PreparedStatementTable::with_types(const PreparedStatement &other, std::string_view types,
                                                        StatementCache &cache) {
    return intern(other.text_, types,
                  {.settings = other.settings_,
                   .rules = other.rules_,
                   .catalog_generation = other.catalog_generation_,
                   .now_ms = other.versioned_ms_,
                   .literal_settings = other.literal_settings_,
                   .classified = &other.statement_},
                  cache);
}

const ServerStatements::Prepared *ServerStatements::touch(const PreparedStatement &statement) {
    if (newest_ != nullptr && newest_->prepared.statement->id() == statement.id()) {
        return &newest_->prepared;
    }
    const auto at = nodes_.find(statement.id());
    if (at == nodes_.end()) {
        return nullptr;
    }
    unlink(at->second);
    push_newest(at->second);
    return &at->second.prepared;
}

void ServerStatements::decide(const PreparedStatement &statement, uint32_t note) {
    const auto at = nodes_.find(statement.id());
    if (at != nodes_.end() && at->second.prepared.undecided == note) {
        at->second.prepared.undecided = 0;
    }
}

void ServerStatements::add(PreparedStatementRef statement, uint32_t version, uint32_t undecided, uint32_t batch) {
    const uint64_t id = statement->id();
    Node &node = nodes_[id];
    if (node.prepared.statement) {
        unlink(node);
    }
    const int64_t parsed_us = version == statement->version() ? monotonic_now_us() : 0;
    node.prepared = {.statement = std::move(statement),
                     .version = version,
                     .undecided = undecided,
                     .batch = batch,
                     .parsed_us = parsed_us};
    push_newest(node);
}

void ServerStatements::set_shape(const PreparedStatement &statement, uint64_t shape) {
    const auto at = nodes_.find(statement.id());
    if (at != nodes_.end()) {
        at->second.prepared.shape = shape;
    }
}

void ServerStatements::reserve(const PreparedStatement &statement, uint64_t parse_context) {
    const auto at = nodes_.find(statement.id());
    if (at != nodes_.end() && at->second.prepared.reserved_for != parse_context) {
        Prepared &prepared = at->second.prepared;
        prepared.reserved_for = parse_context;
        prepared.reserved_version = std::exchange(prepared.version, 0);
    }
}

void ServerStatements::remove(const PreparedStatement &statement) {
    const auto at = nodes_.find(statement.id());
    if (at != nodes_.end()) {
        unlink(at->second);
        nodes_.erase(at);
    }
}

ServerStatements::Prepared ServerStatements::evict() {
    if (nodes_.size() < limit_ || oldest_ == nullptr) {
        return {};
    }
    Prepared prepared = oldest_->prepared;
    remove(*prepared.statement);
    return prepared;
}

ServerStatements::Prepared ServerStatements::take_any() {
    if (oldest_ == nullptr) {
        return {};
    }
    Prepared prepared = oldest_->prepared;
    remove(*prepared.statement);
    return prepared;
}

void ServerStatements::clear() {
    nodes_.clear();
    newest_ = oldest_ = nullptr;
}

void ServerStatements::unlink(Node &node) {
    (node.newer != nullptr ? node.newer->older : newest_) = node.older;
    (node.older != nullptr ? node.older->newer : oldest_) = node.newer;
    node.newer = node.older = nullptr;
}

void ServerStatements::push_newest(Node &node) {
    node.older = newest_;
    node.newer = nullptr;
    (newest_ != nullptr ? newest_->newer : oldest_) = &node;
    newest_ = &node;
}

void ShapeHash::mix(uint64_t v) {
    hash_ = (hash_ ^ v) * 0xff51afd7ed558ccd;
    hash_ ^= hash_ >> 29;
}

bool ShapeHash::add_parameters(std::string_view body) {
    FieldReader fields(body);
    const uint16_t count = fields.u16();
    mix(count);
    for (uint16_t i = 0; i < count && fields.ok(); i++) {
        mix(fields.u32());
    }
    return fields.ok();
}

bool ShapeHash::add_columns(std::string_view body) {
    FieldReader fields(body);
    const uint16_t count = fields.u16();
    mix(count);
    for (uint16_t i = 0; i < count && fields.ok(); i++) {
        mix(std::hash<std::string_view>{}(fields.string()));
        fields.u32();      // table
        fields.u16();      // attribute number
        mix(fields.u32()); // type
        fields.u16();      // type's length
        mix(fields.u32()); // modifier
        fields.u16();      // format
    }
    return fields.ok();
}

void UnnamedChanges::take_back(size_t count, Lost lost, ClientStatement &clients, Unnamed &servers) {
    if (count == 0) {
        return;
    }
    Unnamed clients_before = lost.clients ? Unnamed() : std::move(changes_.front().clients);
    Unnamed servers_before = lost.servers ? Unnamed() : std::move(changes_.front().servers);
    for (; count > 0; count--) {
        confirm();
    }
    if (!changes_.empty()) {
        changes_.front().clients = std::move(clients_before);
        changes_.front().servers = std::move(servers_before);
        return;
    }
    clients.has_client_name = clients_before.exists && !clients_before.statement;
    clients.statement = std::move(clients_before.statement);
    clients.version = clients_before.version;
    clients.shape = clients_before.shape;
    servers = std::move(servers_before);
}

void UnnamedChanges::set_shape(const PreparedStatementRef &statement, uint64_t shape) {
    if (changes_.empty()) {
        return;
    }
    for (Unnamed *before : {&changes_.front().clients, &changes_.front().servers}) {
        if (before->statement == statement) {
            before->shape = shape;
        }
    }
}

void BoundNames::pop() {
    first_ += front().size() + 1;
    if (first_ == names_.size()) {
        names_.clear();
        first_ = 0;
        if (names_.capacity() > kKeptBytes) {
            names_.shrink_to_fit();
        }
    } else if (first_ > kKeptBytes && first_ > names_.size() / 2) {
        names_.erase(0, first_);
        first_ = 0;
    }
}

namespace {

bool named_before(const NamedStatement &statement, std::string_view name) { return statement.name < name; }

bool is_settled(const NamedStatement &named) { return !named.has_client_name && !named.closed && named.undecided == 0; }

} // namespace

NamedStatement *ClientStatements::find_named(std::string_view name) {
    const auto at = std::lower_bound(named_.begin(), named_.end(), name, named_before);
    return at != named_.end() && at->name == name ? &*at : nullptr;
}

void ClientStatements::define(NamedStatement statement) {
    if (statement.name.empty()) {
        unnamed_ = std::move(statement);
        return;
    }
    const auto at = std::lower_bound(named_.begin(), named_.end(), statement.name, named_before);
    if (at != named_.end() && at->name == statement.name) {
        *at = std::move(statement);
        return;
    }
    if (named_.capacity() == named_.size() && named_.size() < 4) {
        named_.reserve(named_.size() + 1); // most sessions have few, and there are many sessions
        named_.insert(std::lower_bound(named_.begin(), named_.end(), statement.name, named_before),
                      std::move(statement));
        return;
    }
    named_.insert(at, std::move(statement));
}

void ClientStatements::remove(std::string_view name) {
    if (name.empty()) {
        unnamed_ = {};
        return;
    }
    const auto at = std::lower_bound(named_.begin(), named_.end(), name, named_before);
    if (at != named_.end() && at->name == name) {
        named_.erase(at);
    }
}

NamedStatement ClientStatements::copy(std::string_view name) {
    const NamedStatement *named = find_named(name);
    return named != nullptr ? *named : NamedStatement(name, name.empty() ? unnamed_ : ClientStatement());
}

void ClientStatements::put_back(NamedStatement &&before) {
    before.undecided = 0; // answered since
    if (before.name.empty() || (before.statement && !before.closed)) {
        define(std::move(before));
    } else {
        remove(before.name);
    }
}

void ClientStatements::carry(StateArchive &archive, PreparedStatementTable &table,
                             PreparedStatementTable::Context context, StatementCache &cache) {
    const PreparedStatement blank{};
    const auto carry_one = [&](ClientStatement &entry) {
        archive.field(1, entry.shape);
        archive.field(2, entry.borrowed_at);
        archive.field(3, entry.has_client_name);
        archive.record(4, static_cast<bool>(entry.statement), [&] {
            const PreparedStatement &own = entry.statement ? *entry.statement : blank;
            const std::string_view text = archive.interned(1, own.text());
            const std::string_view types = archive.interned(2, own.types());
            const std::string_view inferred_types = archive.interned(3, own.types_for(entry.shape));
            context.settings = archive.interned(4, own.settings());
            context.literal_settings = archive.interned(5, own.literal_settings());
            context.rules = {.standard_conforming_strings = archive.value(6, own.rules().standard_conforming_strings),
                             .ascii_safe_encoding = archive.value(7, own.rules().ascii_safe_encoding)};
            if (archive.is_restoring()) {
                entry.statement = table.intern(text, types, context, cache);
                entry.version = entry.statement->version();
                entry.statement.note_types(entry.shape, inferred_types);
            }
        });
    };
    archive.record(1, [&] { carry_one(unnamed_); });
    archive.list(2, named_, [&](NamedStatement &named) {
        carry_one(named);
        archive.field(5, named.name);
        archive.require(named.statement || named.has_client_name);
    });
    archive.field(3, real_names_);
    archive.require(std::ranges::is_sorted(named_, {}, &NamedStatement::name));
}

void LeaseStatements::carry(StateArchive &archive) {
    const std::string_view context = archive.text(1, private_context_ ? *private_context_ : std::string_view());
    if (archive.is_restoring() && !context.empty()) {
        private_context_ = std::make_unique<std::string>(context);
    }
}

bool ClientStatements::settled() const { return !unnamed_.has_client_name && std::ranges::all_of(named_, is_settled); }

void ClientStatements::decided(std::string_view name, uint32_t note) {
    NamedStatement *named = find_named(name);
    if (named == nullptr || named->undecided != note) {
        return;
    }
    named->undecided = 0;
    if (named->closed) {
        remove(name);
    }
}

void ClientStatements::failed(const ReplyNote &parse) {
    if (!parse.materialise) {
        remove(parse.name);
    } else if (NamedStatement *named = find_named(parse.name)) {
        named->has_client_name = false;
    }
}

void ClientStatements::kept(const ReplyNote &close) {
    if (close.statement) {
        NamedStatement named(close.name, close.statement);
        named.shape = close.shape;
        named.version = close.version;
        define(std::move(named));
    }
}

void ClientStatements::described(const ReplyNote &note, uint64_t shape) {
    ClientStatement *known = note.unnamed ? &unnamed_ : find_named(note.name);
    if (known != nullptr && known->statement == note.statement) {
        known->shape = shape;
    }
}

void LeaseStatements::use_private_context() {
    const uint64_t number = random_u64();
    private_context_ = std::make_unique<std::string>(1, kPrivateMark);
    private_context_->append(reinterpret_cast<const char *>(&number), sizeof number);
}

uint32_t LeaseStatements::version_of(const ClientStatement &known) const {
    return !private_context_ || known.statement->settings() == *private_context_ ? known.version : 0;
}

LeaseStatements::Need LeaseStatements::need_of(const ClientStatement &known, OnServer there) {
    // After a comparison, version 0 is enough, because the statement was just parsed for this use.
    const bool compared = std::exchange(compared_, nullptr) == &*known.statement;
    const bool current = there.exists && (compared || there.version >= known.version);
    if (known.shape == 0) {
        return current ? Need::nothing : Need::parse;
    }
    if (current && there.shape == known.shape) {
        return Need::nothing;
    }
    // Another description may date from before a change of the catalog, so only a new Parse decides.
    return current && compared && there.shape != 0 ? Need::refusal : Need::parse_and_compare;
}

} // namespace pgbalancer
