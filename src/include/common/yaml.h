// yaml.h: libyaml behind owning types; the only file that calls libyaml. Pure.
//
// YamlParser delivers a text event by event, with line numbers. read_yaml_mapping() loads a small, flat file at once.
#pragma once

#include "common/result.h"
#include "common/text.h"

#include <algorithm>
#include <cstdlib>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>
#include <yaml.h>

namespace pgbalancer {

// One event of the document. Owns what libyaml allocated for it.
class YamlEvent {
  public:
    YamlEvent() = default;
    ~YamlEvent() { yaml_event_delete(&event_); }
    YamlEvent(const YamlEvent &) = delete;
    YamlEvent &operator=(const YamlEvent &) = delete;

    yaml_event_type_t type() const { return event_.type; }
    bool is(yaml_event_type_t type) const { return event_.type == type; }
    int line() const { return static_cast<int>(event_.start_mark.line) + 1; }

    // For YAML_SCALAR_EVENT; valid as long as the event holds it.
    std::string_view text() const {
        return {reinterpret_cast<const char *>(event_.data.scalar.value), event_.data.scalar.length};
    }
    // A scalar without quotes, which may be one of YAML's ways to write null.
    bool is_plain() const { return event_.data.scalar.style == YAML_PLAIN_SCALAR_STYLE; }
    // A block scalar, introduced by | or >.
    bool is_block() const {
        const yaml_scalar_style_t style = event_.data.scalar.style;
        return style == YAML_LITERAL_SCALAR_STYLE || style == YAML_FOLDED_SCALAR_STYLE;
    }

    // The name of the anchor on this node, or null. An alias is an event of its own.
    const void *anchor() const {
        switch (event_.type) {
        case YAML_SCALAR_EVENT: return event_.data.scalar.anchor;
        case YAML_SEQUENCE_START_EVENT: return event_.data.sequence_start.anchor;
        case YAML_MAPPING_START_EVENT: return event_.data.mapping_start.anchor;
        default: return nullptr;
        }
    }

  private:
    friend class YamlParser;
    yaml_event_t event_{};
};

// One entry of a mapping. A name or value that is not a scalar is nullopt.
struct YamlPair {
    std::optional<std::string> name;
    std::optional<std::string> value;
};

// The text must outlive the parser.
class YamlParser {
  public:
    explicit YamlParser(std::string_view text, yaml_encoding_t encoding = YAML_UTF8_ENCODING) : text_(text) {
        if (yaml_parser_initialize(&parser_) == 0) {
            abort(); // out of memory
        }
        yaml_parser_set_encoding(&parser_, encoding);
        yaml_parser_set_input_string(&parser_, reinterpret_cast<const unsigned char *>(text.data()), text.size());
    }
    ~YamlParser() { yaml_parser_delete(&parser_); }
    YamlParser(const YamlParser &) = delete;
    YamlParser &operator=(const YamlParser &) = delete;

    // Replaces the event by the next one. False on a syntax error: then see problem() and problem_line().
    [[nodiscard]] bool next(YamlEvent &event) {
        yaml_event_delete(&event.event_);
        return yaml_parser_parse(&parser_, &event.event_) != 0;
    }
    const char *problem() const { return parser_.problem != nullptr ? parser_.problem : "out of memory"; }
    // libyaml reports an encoding error by byte offset only, so the line is counted here.
    int problem_line() const {
        const auto before = text_.substr(0, std::min(parser_.problem_offset, text_.size()));
        return 1 +
               static_cast<int>(is_encoding_problem() ? std::ranges::count(before, '\n') : parser_.problem_mark.line);
    }
    // Returns a hint about an invisible cause in the faulty line or the line before it, or an empty string.
    const char *hint() const {
        std::string_view rest = text_;
        for (int line = 2; line < problem_line(); line++) {
            take_until(rest, '\n');
        }
        const std::string_view first = take_until(rest, '\n');
        const std::string_view second = take_until(rest, '\n');
        return is_encoding_problem()                                     ? ": save the file in UTF-8"
               : is_indented_by_tab(first) || is_indented_by_tab(second) ? ": indent with spaces, not tabs"
               : has_other_space(first) || has_other_space(second)
                   ? ": replace the no-break space or other special space with a plain space"
                   : "";
    }

  private:
    friend Result<std::vector<YamlPair>> read_yaml_mapping(std::string_view text);

    bool is_encoding_problem() const { return parser_.error == YAML_READER_ERROR; }
    static bool is_indented_by_tab(std::string_view line) {
        return line.substr(0, std::min(line.find_first_not_of(" \t"), line.size())).contains('\t');
    }
    static bool has_other_space(std::string_view line) { return with_plain_spaces(line, '\0') != line; }

    std::string_view text_;
    yaml_parser_t parser_{};
};

// Returns the entries of the first document, which must be a mapping or empty. Aliases are resolved.
inline Result<std::vector<YamlPair>> read_yaml_mapping(std::string_view text) {
    YamlParser reader(text, YAML_ANY_ENCODING);
    yaml_document_t document;
    if (yaml_parser_load(&reader.parser_, &document) == 0) {
        return make_error("{} in line {}", reader.problem(), reader.parser_.problem_mark.line + 1);
    }
    const std::unique_ptr<yaml_document_t, decltype(&yaml_document_delete)> owner(&document, yaml_document_delete);
    const auto scalar = [&document](int index) -> std::optional<std::string> {
        const yaml_node_t *node = yaml_document_get_node(&document, index);
        if (node == nullptr || node->type != YAML_SCALAR_NODE) {
            return std::nullopt;
        }
        return reinterpret_cast<const char *>(node->data.scalar.value);
    };
    std::vector<YamlPair> pairs;
    const yaml_node_t *root = yaml_document_get_root_node(&document);
    if (root == nullptr) {
        return pairs;
    }
    if (root->type != YAML_MAPPING_NODE) {
        return Error{"expected lines of the form \"name: value\""};
    }
    for (const auto *pair = root->data.mapping.pairs.start; pair < root->data.mapping.pairs.top; pair++) {
        pairs.push_back({scalar(pair->key), scalar(pair->value)});
    }
    return pairs;
}

} // namespace pgbalancer
