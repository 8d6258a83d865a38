// unparsed_statements.cpp: copies those statements from standard input to standard output that pgbalancer cannot parse.
// A zero byte ends each statement. parsing.py runs this program.
#include "sql/classifier.h"

#include <cstdio>
#include <cstdlib>

using namespace pgbalancer;

int main() {
    char *sql = nullptr;
    size_t capacity = 0;
    for (ssize_t size = 0; (size = getdelim(&sql, &capacity, '\0', stdin)) > 0;) {
        // The log does not show a session's standard_conforming_strings, and a few tests turn it off.
        if (classify_text(sql, {}).kind == StatementKind::unknown &&
            classify_text(sql, {.standard_conforming_strings = false}).kind == StatementKind::unknown) {
            fwrite(sql, 1, static_cast<size_t>(size), stdout);
        }
    }
    free(sql);
}
