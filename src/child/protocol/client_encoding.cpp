#include "child/protocol/client_encoding.h"

#include "common/words.h"

#include <algorithm>
#include <cstdint>
#include <iconv.h>

namespace pgbalancer {

namespace {

struct EncodingName {
    std::string_view postgresql;
    std::string_view iconv;
};

// Encodings that have another name in iconv. The WIN encodings are handled in iconv_name().
constexpr EncodingName kNames[] = {
    {"EUC_CN", "EUC-CN"},
    {"EUC_JIS_2004", "EUC-JISX0213"},
    {"EUC_JP", "EUC-JP-MS"},
    {"EUC_KR", "EUC-KR"},
    {"EUC_TW", "EUC-TW"},
    {"ISO_8859_5", "ISO-8859-5"},
    {"ISO_8859_6", "ISO-8859-6"},
    {"ISO_8859_7", "ISO-8859-7"},
    {"ISO_8859_8", "ISO-8859-8"},
    {"KOI8R", "KOI8-R"},
    {"KOI8U", "KOI8-U"},
    {"LATIN9", "ISO-8859-15"},
    {"SHIFT_JIS_2004", "SHIFT_JISX0213"},
    {"SJIS", "CP932"},
    {"UTF8", "UTF-8"},
};

std::string iconv_name(std::string_view encoding) {
    if (encoding.starts_with("WIN")) {
        return "CP" + std::string(encoding.substr(3));
    }
    const auto *known = std::ranges::find(kNames, encoding, &EncodingName::postgresql);
    return std::string(known != std::end(kNames) ? known->iconv : encoding);
}

class Converter {
  public:
    explicit Converter(const std::string &to) : handle_(iconv_open(to.c_str(), "UTF-8")) {}
    ~Converter() {
        if (is_open()) {
            iconv_close(handle_);
        }
    }
    Converter(const Converter &) = delete;
    Converter &operator=(const Converter &) = delete;

    // Converts one character. Returns an empty string if the character cannot be converted.
    std::string convert(std::string character) {
        char converted[16];
        char *from = character.data();
        char *to = converted;
        size_t from_bytes = character.size();
        size_t room = sizeof converted;
        // The second call writes a character that was kept back because the next one might combine with it.
        const bool done = is_open() && iconv(handle_, &from, &from_bytes, &to, &room) == 0 &&
                          iconv(handle_, nullptr, nullptr, &to, &room) == 0;
        return done ? std::string(converted, to) : std::string();
    }

  private:
    bool is_open() const { return reinterpret_cast<intptr_t>(handle_) != -1; }

    iconv_t handle_;
};

} // namespace

std::string in_client_encoding(std::string_view text, std::string_view encoding) {
    if (encoding == "SQL_ASCII" || std::ranges::all_of(text, is_ascii)) {
        return std::string(text);
    }
    Converter converter(iconv_name(encoding));
    std::string out;
    while (!text.empty()) {
        const std::string character(text.substr(0, std::max<size_t>(utf8_character_size(text), 1)));
        const std::string converted = is_ascii(text[0]) ? character : converter.convert(character);
        out += converted.empty() ? "?" : converted;
        text.remove_prefix(character.size());
    }
    return out;
}

} // namespace pgbalancer
