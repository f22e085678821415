package admin

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// promQL reads the part of PromQL that the board and the alerts use, and refuses all else. Prometheus' own parser
// would bring hundreds of packages into the build.
type promQL struct {
	series map[string]labelSet // by the name of the metric
	tokens []string
}

// labelSet has the values of each label.
type labelSet map[string][]string

// operand is the type of an expression, and the labels of its result.
type operand struct {
	kind   string // scalar, vector or range
	labels labelSet
}

type queryError string

var (
	promToken    = regexp.MustCompile(`"[^"]*"|\[\w+\]|[\w.]+|[=!][=~]|\S`)
	promDuration = regexp.MustCompile(`^\[\d+[smhd]\]$`)
	// promFunctions has the types of the arguments, and then that of the result.
	promFunctions = map[string]string{
		"rate": "range vector", "increase": "range vector", "avg_over_time": "range vector", "max_over_time": "range vector",
		"time": "scalar", "vector": "scalar vector",
		"histogram_quantile": "scalar vector vector", "topk": "scalar vector vector",
	}
)

// labelsOfQuery returns the labels of a query's result. It fails if the query names a metric, a label or a value of a
// label that series does not have.
func labelsOfQuery(query string, series map[string]labelSet) (labels labelSet, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%s", r.(queryError))
		}
	}()
	p := &promQL{series, append(promToken.FindAllString(query, -1), "the end")}
	result := p.expression()
	p.must(len(p.tokens) == 1 && result.kind == "vector", "it is a %s, followed by %s", result.kind, p.tokens[0])
	return result.labels, nil
}

func (p *promQL) must(ok bool, format string, args ...any) {
	if !ok {
		panic(queryError(fmt.Sprintf(format, args...)))
	}
}

func (p *promQL) next() (token string) {
	p.must(len(p.tokens) > 1, "it ends too early")
	token, p.tokens = p.tokens[0], p.tokens[1:]
	return token
}

// take takes the next token if it is one of these, and returns it.
func (p *promQL) take(tokens ...string) string {
	if slices.Contains(tokens, p.tokens[0]) {
		return p.next()
	}
	return ""
}

// list reads elements between two brackets, with commas between them.
func (p *promQL) list(open, end string, element func()) {
	p.must(p.take(open) != "", "%s in place of %s", p.tokens[0], open)
	for first := true; p.take(end) == ""; first = false {
		p.must(first || p.take(",") != "", "%s in place of a comma", p.tokens[0])
		element()
	}
}

// expression goes from left to right: precedence changes no type in what it accepts.
func (p *promQL) expression() operand {
	left := p.term()
	for {
		op := p.take("+", "-", "*", "/", "<", ">", "==", "and", "or")
		if op == "" {
			return left
		}
		var on []string
		if p.take("on") != "" {
			p.list("(", ")", func() { on = append(on, p.next()) })
		}
		right := p.term()
		p.must(left.kind == "vector" && (right.kind == "vector" || right.kind == "scalar" && op != "and" && op != "or" && on == nil), "%s %s %s",
			left.kind, op, right.kind)
		p.only(left.labels, on)
		p.only(right.labels, on)
		p.must(on != nil || right.kind == "scalar" || maps.EqualFunc(left.labels, right.labels, func(_, _ []string) bool { return true }),
			"the sides of %s have different labels", op)
	}
}

// only returns the named labels, which must be there.
func (p *promQL) only(labels labelSet, names []string) labelSet {
	kept := labelSet{}
	for _, name := range names {
		p.must(labels[name] != nil, "there is no label %s", name)
		kept[name] = labels[name]
	}
	return kept
}

func (p *promQL) term() operand {
	name := p.next()
	if _, err := strconv.ParseFloat(name, 64); err == nil {
		return operand{kind: "scalar"}
	}
	signature, by := promFunctions[name], []string(nil)
	aggregate := slices.Contains([]string{"sum", "min", "max", "count"}, name)
	if aggregate {
		if signature = "vector vector"; p.take("by") != "" {
			p.list("(", ")", func() { by = append(by, p.next()) })
		}
	}
	if signature == "" {
		return p.selector(name)
	}
	var last operand
	given := ""
	p.list("(", ")", func() { last = p.expression(); given += last.kind + " " })
	kind, ok := strings.CutPrefix(signature, given)
	p.must(ok && !strings.Contains(kind, " "), "%s of %s", name, given)
	labels := maps.Clone(last.labels)
	if aggregate {
		labels = p.only(labels, by)
	} else if name == "histogram_quantile" {
		p.only(labels, []string{"le"})
		delete(labels, "le")
	}
	return operand{kind, labels}
}

func (p *promQL) selector(name string) operand {
	labels := p.series[name]
	p.must(labels != nil, "there is no metric %s", name)
	if p.tokens[0] == "{" {
		p.list("{", "}", func() {
			label, op := p.next(), p.take("=", "!=", "=~")
			text, err := strconv.Unquote(p.next())
			p.must(op != "" && err == nil, "the condition on %s has no operator or no string", label)
			values := p.only(labels, []string{label})[label]
			for value := range strings.SplitSeq(text, "|") {
				p.must(strings.HasPrefix(value, "$") || slices.Contains(values, value), "%s has no %s=%q", name, label, value)
			}
		})
	}
	if promDuration.MatchString(p.tokens[0]) {
		p.next()
		return operand{"range", labels}
	}
	return operand{"vector", labels}
}
