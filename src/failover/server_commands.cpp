#include "failover/server_commands.h"

#include "common/words.h"

#include <algorithm>
#include <vector>

namespace pgbalancer {

namespace {

constexpr std::string_view kNameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_";

struct CommandWord {
    size_t begin = 0;
    std::string text; // without its quotes
};

// Splits a shell command into words. Returns no words if it has several commands, a redirection, a command
// substitution, a comment or a backslash escape.
std::vector<CommandWord> words_of_command(std::string_view command) {
    std::vector<CommandWord> words;
    bool in_word = false;
    char quote = ' '; // the open quote character, or ' ' outside quotes
    for (size_t i = 0; i < command.size(); i++) {
        const char c = command[i];
        const std::string_view forbidden = quote == ' ' ? ";&|<>()`\\#\n" : quote == '"' ? "(`\\" : "";
        if (forbidden.find(c) != std::string_view::npos) {
            return {};
        }
        const bool separates = quote == ' ' && is_space(c);
        if (!separates && !in_word) {
            words.push_back({.begin = i, .text = {}});
        }
        in_word = !separates;
        if (quote == ' ' ? c == '\'' || c == '"' : c == quote) {
            quote = quote == ' ' ? c : ' ';
        } else if (in_word) {
            words.back().text += c;
        }
    }
    return words;
}

bool is_assignment(const CommandWord &word) {
    const size_t end = word.text.find_first_not_of(kNameCharacters);
    return end != 0 && end != std::string::npos && word.text[end] == '=';
}

} // namespace

std::string server_command(std::string_view program, std::string_view action) {
    const bool plain = program.find_first_not_of(std::string(kNameCharacters) + "/.+-") == std::string_view::npos;
    std::string word;
    for (const char c : program) {
        word += c == '\'' ? "'\"'\"'" : c == '%' ? "%%" : std::string{c};
    }
    return (plain ? word : "'" + word + "'") + " " + std::string(action);
}

std::string checking_command(std::string_view command) {
    command = command.substr(0, command.find_last_not_of(" \t\n") + 1); // a YAML block value ends with a newline
    const std::vector<CommandWord> words = words_of_command(command);
    if (words.size() < 2 || !std::all_of(words.begin(), words.end() - 2, is_assignment)) {
        return {};
    }
    const CommandWord &program = words[words.size() - 2];
    const bool is_ours = !is_assignment(program) && program.text.substr(program.text.rfind('/') + 1) == kServerProgram;
    return is_ours ? std::string(command.substr(0, words.back().begin)) + "check" : "";
}

} // namespace pgbalancer
