// man_page.h: the manual of the configuration as a man page. Pure.
#pragma once

#include <string>
#include <string_view>

namespace pgbalancer {

// Converts the Markdown that the manual uses: headings, paragraphs, two-column tables, code blocks, lists, and inline
// `code`, *emphasis* and links. Headings and emphasised lines at the very start are left out.
std::string man_page_text(std::string_view markdown);

} // namespace pgbalancer
