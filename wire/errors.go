package wire

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// The SQLSTATEs that shardproxy itself sends. All are PostgreSQL's, because drivers act on them.
const (
	CodeConnectionFailure         = "08006"
	CodeTransactionUnknown        = "08007" // the outcome of a COMMIT is not known
	CodeProtocolViolation         = "08P01"
	CodeFeatureNotSupported       = "0A000"
	CodeInvalidParameterValue     = "22023"
	CodeInvalidTextRepresentation = "22P02"
	CodeRestrictViolation         = "23001" // of ON DELETE RESTRICT, from PostgreSQL 18 on
	CodeNotNullViolation          = "23502"
	CodeForeignKeyViolation       = "23503"
	CodeUniqueViolation           = "23505"
	CodeActiveTransaction         = "25001"
	CodeReadOnlyTransaction       = "25006"
	CodeNoActiveTransaction       = "25P01"
	CodeInvalidTermination        = "2D000"
	CodeFailedTransaction         = "25P02"
	CodeInvalidStatementName      = "26000"
	CodeInvalidAuthorization      = "28000"
	CodeInvalidPassword           = "28P01"
	CodeInvalidCursorName         = "34000"
	CodeInvalidCatalogName        = "3D000"
	CodeSerializationFailure      = "40001"
	CodeDeadlock                  = "40P01"
	CodeSyntaxError               = "42601"
	CodeInsufficientPrivilege     = "42501"
	CodeUndefinedColumn           = "42703"
	CodeUndefinedTable            = "42P01"
	CodeUndefinedFunction         = "42883"
	CodeDuplicateCursor           = "42P03"
	CodeDuplicateStatement        = "42P05"
	CodeUndefinedObject           = "42704"
	CodeDuplicateObject           = "42710"
	CodeDiskFull                  = "53100"
	CodeOutOfMemory               = "53200"
	CodeTooManyConnections        = "53300"
	CodeIdleInTransaction         = "25P03"
	CodeIdleSession               = "57P05"
	CodeProgramLimitExceeded      = "54000"
	CodeStatementTooComplex       = "54001"
	CodeObjectNotInPrerequisite   = "55000"
	CodeObjectInUse               = "55006"
	CodeLockNotAvailable          = "55P03"
	CodeQueryCanceled             = "57014"
	CodeAdminShutdown             = "57P01"
	CodeCrashShutdown             = "57P02"
	CodeCannotConnectNow          = "57P03"
	CodeInternalError             = "XX000"
)

// The severities of ErrorResponse and NoticeResponse, untranslated.
const (
	SeverityError   = "ERROR"
	SeverityFatal   = "FATAL"
	SeverityPanic   = "PANIC"
	SeverityWarning = "WARNING"
	SeverityNotice  = "NOTICE"
)

// Error is the content of an ErrorResponse or NoticeResponse. A field with its zero value is not in the message.
type Error struct {
	Severity     string // untranslated: field V, or S if the server sends no V; Append writes an empty one as ERROR
	SeverityText string // field S, in the server's language; Append writes Severity for an empty one
	Code         string // SQLSTATE; Append writes an empty one as XX000
	Message      string
	Detail       string
	Hint         string
	Position     int // in characters of the client's statement, from 1

	InternalPosition int
	InternalQuery    string
	Where            string
	Schema           string
	Table            string
	Column           string
	DataType         string
	Constraint       string
	File             string
	Line             int
	Routine          string

	Other []ErrorField // fields that this package does not know, in the order of the message
}

// ErrorField is a field that this package does not know.
type ErrorField struct {
	Type  byte
	Value string
}

// Errorf returns an ERROR: the statement failed, the session goes on.
func Errorf(code, format string, args ...any) *Error {
	return &Error{Severity: SeverityError, Code: code, Message: fmt.Sprintf(format, args...)}
}

// Fatalf returns a FATAL error: the session ends.
func Fatalf(code, format string, args ...any) *Error {
	return &Error{Severity: SeverityFatal, Code: code, Message: fmt.Sprintf(format, args...)}
}

// WithDetail sets the detail and returns e.
func (e *Error) WithDetail(format string, args ...any) *Error {
	e.Detail = fmt.Sprintf(format, args...)
	return e
}

// WithHint sets the hint, which names the next step, and returns e.
func (e *Error) WithHint(format string, args ...any) *Error {
	e.Hint = fmt.Sprintf(format, args...)
	return e
}

func (e *Error) Error() string {
	return e.Severity + ": " + e.Message + " (SQLSTATE " + e.Code + ")"
}

// SQLState returns Code. The error type of pgconn has the same method, so that one interface finds both.
func (e *Error) SQLState() string { return e.Code }

// RefusedLogin returns the error of a server that refused a login because of the password or pg_hba.conf, and nil for
// any other error.
func RefusedLogin(err error) *Error {
	if e, refused := errors.AsType[*Error](err); refused && (e.Code == CodeInvalidPassword || e.Code == CodeInvalidAuthorization) {
		return e
	}
	return nil
}

// Fatal reports whether the sender ends the session after this message.
func (e *Error) Fatal() bool {
	return e.Severity == SeverityFatal || e.Severity == SeverityPanic
}

// Interrupted reports whether the error comes from a cancel, a timeout or another transaction, and not from the statement itself.
func (e *Error) Interrupted() bool {
	return e.Code == CodeQueryCanceled || e.Code == CodeLockNotAvailable || strings.HasPrefix(e.Code, "40")
}

// Append appends e as a whole ErrorResponse.
func (e *Error) Append(dst []byte) []byte { return e.append(dst, 'E', SeverityError) }

// AppendNotice appends e as a whole NoticeResponse.
func (e *Error) AppendNotice(dst []byte) []byte { return e.append(dst, 'N', SeverityNotice) }

func (e *Error) append(dst []byte, messageType byte, severity string) []byte {
	dst, at := open(dst, messageType)
	severity = cmp.Or(e.Severity, severity)
	dst = appendField(dst, 'S', cmp.Or(e.SeverityText, severity))
	dst = appendField(dst, 'V', severity)
	dst = appendField(dst, 'C', cmp.Or(e.Code, CodeInternalError))
	// The message field is always written, even when empty, because the protocol promises it.
	dst = append(dst, 'M')
	dst = appendCString(dst, e.Message)
	dst = appendField(dst, 'D', e.Detail)
	dst = appendField(dst, 'H', e.Hint)
	dst = appendNumber(dst, 'P', e.Position)
	dst = appendNumber(dst, 'p', e.InternalPosition)
	dst = appendField(dst, 'q', e.InternalQuery)
	dst = appendField(dst, 'W', e.Where)
	dst = appendField(dst, 's', e.Schema)
	dst = appendField(dst, 't', e.Table)
	dst = appendField(dst, 'c', e.Column)
	dst = appendField(dst, 'd', e.DataType)
	dst = appendField(dst, 'n', e.Constraint)
	dst = appendField(dst, 'F', e.File)
	dst = appendNumber(dst, 'L', e.Line)
	dst = appendField(dst, 'R', e.Routine)
	for _, f := range e.Other {
		dst = append(dst, f.Type)
		dst = appendCString(dst, f.Value)
	}
	return closeAt(append(dst, 0), at)
}

func appendField(dst []byte, field byte, value string) []byte {
	if value == "" {
		return dst
	}
	return appendCString(append(dst, field), value)
}

func appendNumber(dst []byte, field byte, value int) []byte {
	if value == 0 {
		return dst
	}
	dst = strconv.AppendInt(append(dst, field), int64(value), 10)
	return append(dst, 0)
}

// appendCString appends s and a terminating NUL. A NUL inside s would begin a new field, so it becomes a question
// mark.
func appendCString(dst []byte, s string) []byte {
	if strings.IndexByte(s, 0) >= 0 {
		s = strings.ReplaceAll(s, "\x00", "?")
	}
	return append(append(dst, s...), 0)
}

var errMalformedError = errors.New("malformed ErrorResponse or NoticeResponse")

// DecodeError decodes the body of an ErrorResponse or NoticeResponse, without type and length. The result does not
// share memory with body.
func DecodeError(body []byte) (*Error, error) {
	e := &Error{}
	rest := string(body)
	for {
		if rest == "" {
			return nil, errMalformedError
		}
		field := rest[0]
		if field == 0 {
			if len(rest) != 1 {
				return nil, errMalformedError
			}
			break
		}
		value, after, ok := strings.Cut(rest[1:], "\x00")
		if !ok {
			return nil, errMalformedError
		}
		e.set(field, value)
		rest = after
	}
	e.Severity = cmp.Or(e.Severity, e.SeverityText)
	return e, nil
}

func (e *Error) set(field byte, value string) {
	switch field {
	case 'S':
		e.SeverityText = value
	case 'V':
		e.Severity = value
	case 'C':
		e.Code = value
	case 'M':
		e.Message = value
	case 'D':
		e.Detail = value
	case 'H':
		e.Hint = value
	case 'P':
		e.Position = number(value)
	case 'p':
		e.InternalPosition = number(value)
	case 'q':
		e.InternalQuery = value
	case 'W':
		e.Where = value
	case 's':
		e.Schema = value
	case 't':
		e.Table = value
	case 'c':
		e.Column = value
	case 'd':
		e.DataType = value
	case 'n':
		e.Constraint = value
	case 'F':
		e.File = value
	case 'L':
		e.Line = number(value)
	case 'R':
		e.Routine = value
	default:
		e.Other = append(e.Other, ErrorField{field, value})
	}
}

// number parses a numeric field. A malformed one counts as missing, because the rest of the error is still useful.
func number(s string) int {
	n, err := strconv.Atoi(s)
	if err != nil {
		return 0
	}
	return n
}

// AsProtocol returns the client's error for a message that cannot be read.
func AsProtocol(err error) error { return Errorf(CodeProtocolViolation, "%v", err) }

// KeyColumns returns the columns in a detail such as "Key (a, b)=(1, 2) already exists."
func (e *Error) KeyColumns() []string {
	_, list, _ := strings.Cut(e.Detail, "(")
	list, _, _ = strings.Cut(list, ")=(")
	columns := strings.Split(list, ", ")
	for i, c := range columns {
		columns[i] = strings.ReplaceAll(strings.Trim(c, `"`), `""`, `"`)
	}
	return columns
}
