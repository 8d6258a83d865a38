// statement_classifier.h: classifies a statement from its parse tree. Each kind of statement whose details matter has a
// function; a table covers the other kinds. Pure.
#pragma once

#include "sql/classification.h"
#include "sql/parse_tree.h"

#include <span>

namespace pgbalancer {

// How much of a statement's content (its expressions and subqueries) is executed when the statement runs.
enum class Inside {
    runs,    // all of it
    planned, // only functions that the planner may call: EXPLAIN
    stored,  // nothing: the body of a view, a column's default
    unread,  // nothing, and the content says nothing about the session, so it is not examined
};

// Classifies the statements of one text into one Classification.
class StatementClassifier {
  public:
    explicit StatementClassifier(Classification &what) : what_(what) {}

    void statement(const PgQuery__Node &node);
    // Whether the last statement was a query that itself writes nothing.
    bool was_query() const { return query_; }

  private:
    void by_kind(const PgQuery__Node &node);
    void inside(const ProtobufCMessage &tree, Inside how);
    void ddl(const PgQuery__Node &node, uint32_t effects = 0, Inside how = Inside::runs);
    void concerns(const char *role_or_database);
    void creates(const PgQuery__Node &node, const PgQuery__RangeVar *relation, Inside how);
    void fills(const PgQuery__RangeVar *relation);
    bool creates_in_schema(const PgQuery__Node &node);
    bool concerns_roles_or_databases(const PgQuery__Node &node);
    void plain(const PgQuery__Node &node);

    void select(const PgQuery__SelectStmt &stmt);
    void transaction(const PgQuery__TransactionStmt &stmt);
    void transaction_options(std::span<PgQuery__Node *const> options);
    void variable_set(const PgQuery__VariableSetStmt &stmt);
    void discard(const PgQuery__DiscardStmt &stmt);
    void deallocate(const PgQuery__DeallocateStmt &stmt);
    void declare_cursor(const PgQuery__DeclareCursorStmt &stmt);
    void explain(const PgQuery__ExplainStmt &stmt);
    void copy(const PgQuery__CopyStmt &stmt);
    void create_table_as(const PgQuery__Node &node, const PgQuery__CreateTableAsStmt &stmt);

    void set_kind(StatementKind kind) { what_.kind = kind; }
    void add(uint32_t effects) { what_.effects |= effects; }
    void note_pooler_setting();

    Classification &what_;
    bool query_ = false;
};

} // namespace pgbalancer
