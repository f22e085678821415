package router

// NeedsScript reports whether a statement can only run if the proxy interprets its routine. routed is the error of routing it, or nil.
func (t *Template) NeedsScript(routed error) bool {
	refused, _ := routed.(*Error)
	return t.Kind == Script || t.Routing.OrScript && refused != nil && refused.Code == codeNotSupported
}
